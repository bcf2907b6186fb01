//! Changing the number of members.

use crate::kubectl::wait_for;
use crate::release::{Release, TIMEOUT, finish};
use crate::settings::Settings;

pub fn scale(settings: &Settings) -> String {
    let release = Release::install(settings, "scale", &["replicaCount=1"]);
    release.wait_members(1, TIMEOUT);
    let mut load = release.load();
    let mut times = Vec::new();
    for members in [3, 5, 3, 1, 2, 1] {
        let time = release.scale(members);
        load.follow_to(release.all_endpoints());
        times.push(format!("→{members} {:.1} s", time.as_secs_f32()));
    }
    format!("{}; {}", times.join(", "), finish(load))
}

pub fn hibernate(settings: &Settings) -> String {
    let release = Release::install(settings, "hibernate", &[]);
    release.wait_members(3, TIMEOUT);
    release.put("kept", "over the pause");
    let before = release.ids();
    release.set_replicas(0);
    let (_, stopped) = wait_for("all pods to end", TIMEOUT, || match release.pods()?.len() {
        0 => Ok(()),
        left => Err(format!("{left} pods are left")),
    });
    release.set_replicas(3);
    let back = release.wait_members(3, TIMEOUT);
    assert_eq!(release.read("kept").as_deref(), Some("over the pause"));
    assert_eq!(release.ids(), before, "the members must be the same");
    format!(
        "stopped in {:.1} s, back in {:.1} s",
        stopped.as_secs_f32(),
        back.as_secs_f32()
    )
}
