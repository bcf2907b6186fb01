//! Members that lose their pod or their data.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use crate::kubectl::wait_for;
use crate::process;
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

pub fn pod(settings: &Settings) -> String {
    let release = Release::install(settings, "pod", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    let leader = release.wait_leader().name;
    load.wait_acknowledged(100);
    release.kubectl(&["delete", "pod", &leader]);
    let back = release.wait_members(3, TIMEOUT);
    load.wait_acknowledged(100);
    assert_eq!(release.ids(), before, "the member must be the same");
    format!("back after {:.1} s; {}", back.as_secs_f32(), finish(load))
}

pub fn volume(settings: &Settings) -> String {
    let release = Release::install(settings, "volume", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    load.wait_acknowledged(100);
    let lost = format!("{NAME}-1");
    release.kubectl(&[
        "delete",
        "persistentvolumeclaim",
        &format!("data-{lost}"),
        "--wait=false",
    ]);
    release.kubectl(&["delete", "pod", &lost]);
    let replaced = release.wait_replaced(&lost, before[&lost], REPLACEMENT_TIMEOUT);
    load.wait_acknowledged(100);
    format!("replaced in {:.1} s; {}", replaced.as_secs_f32(), finish(load))
}

pub fn corruption(settings: &Settings) -> String {
    let release = Release::install(settings, "damage", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    load.wait_acknowledged(100);
    let corrupted = format!("{NAME}-1");
    let store = release.volume(&corrupted).join("member/store.redb");
    let length = store.metadata().unwrap().len();
    File::options()
        .write(true)
        .open(&store)
        .unwrap()
        .write_all(&vec![0xa5; length as usize])
        .unwrap();
    // A graceful stop could repair some of it.
    let name = format!("--name={corrupted}");
    let domain = format!(".{}.svc", release.namespace);
    let killed = process::kill(|args| args.contains(&name.as_str()) && args.iter().any(|arg| arg.contains(&domain)));
    assert_eq!(killed, 1, "the processes of {corrupted}");
    let has_copy = || match std::fs::read(&store) {
        Ok(bytes) if bytes.starts_with(b"quorate backend") => Ok(()),
        _ => Err("the store is still corrupt".to_owned()),
    };
    let ((), repaired) = wait_for("a copy from a peer", REPLACEMENT_TIMEOUT, has_copy);
    release.wait_members(3, TIMEOUT);
    assert_eq!(release.ids(), before, "the member repairs itself");
    load.wait_acknowledged(100);
    format!("repaired in {:.1} s; {}", repaired.as_secs_f32(), finish(load))
}
