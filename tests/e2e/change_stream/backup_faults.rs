//! Each fault of a backup gives an error that names the last good moment, and leaves nothing half-written.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_kit::{requires, wait};

use super::backup::{RUN, restore, wait_for_backup};
use super::history::{Db, Generator};
use super::{TIMEOUT, Tool, assert_has, fails, ok, start, url};
use crate::mounts::{Tmpfs, fill_up};
use crate::support::TestDir;

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    files
}

/// The time in "The last good moment is TIME (revision N)".
#[track_caller]
fn last_good(printed: &str) -> &str {
    let (_, rest) = printed
        .split_once("The last good moment is ")
        .unwrap_or_else(|| panic!("{printed}"));
    rest.split(' ').next().unwrap()
}

#[test]
fn a_missing_truncated_or_changed_object_is_named() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    let line = format!("{RUN} --endpoints={}", url(&node));
    for base_interval in ["1h", "1s"] {
        let mut run = Tool::spawn(dir.path(), &format!("{line} --base-interval={base_interval}"));
        run.wait_for("stored a base");
        assert_has(&fails(&dir, &line), &["another `backup run` is writing"]);
        history.write(&db, 20);
        wait_for_backup(&dir);
        run.stop();
    }
    let run = Tool::spawn(dir.path(), &line);
    for _ in 0..2 {
        history.write(&db, 10);
        wait_for_backup(&dir);
    }
    run.stop();

    let root = dir.path().join("quorate.backup");
    let segments = files(&root.join("segments"));
    let base_data = files(&root.join("base-data"));
    let description: serde_json::Value = {
        let text = fs::read_to_string(files(&root.join("bases")).last().unwrap()).unwrap();
        serde_json::from_str(text.lines().next().unwrap()).unwrap()
    };
    let newest_base = root.join(description["data"].as_str().unwrap());
    assert!(base_data.len() > 1);
    for object in [
        &segments[segments.len() - 2],
        &segments[segments.len() - 1],
        &newest_base,
        &root.join("head"),
    ] {
        let intact = fs::read(object).unwrap();
        let name = object.strip_prefix(&root).unwrap().to_str().unwrap();
        let mut changed = intact.clone();
        changed[intact.len() - 80] ^= 1;
        for damaged in [None, Some(&intact[..intact.len() - 1]), Some(&changed[..])] {
            match damaged {
                None => fs::remove_file(object).unwrap(),
                Some(damaged) => fs::write(object, damaged).unwrap(),
            }
            let verified = fails(&dir, "backup verify");
            assert_has(&verified, &[name]);
            let printed = fails(&dir, "backup restore --data-dir=restored");
            assert_has(&printed, &[name]);
            assert!(!dir.path().join("restored").exists());
            for time in BTreeSet::from([last_good(&verified), last_good(&printed)]) {
                let node = restore(&dir, &format!("--time={time} --bump-revision=0"));
                let copy = Db::of(&node);
                assert_eq!(copy.keys(0), db.keys(copy.revision()));
            }
        }
        fs::write(object, intact).unwrap();
    }
    ok(&dir, "backup verify");

    // A writer that finds its last segment damaged begins anew.
    fs::write(segments.last().unwrap(), "damaged").unwrap();
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    history.write(&db, 10);
    run.stop();
    assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), db.state());
}

#[test]
fn an_encrypted_backup_needs_its_key_and_opens_with_age() {
    requires!(program("age"), program("age-keygen"));
    let dir = TestDir::new();
    let shell = |script: &str| {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let recipient = String::from_utf8(shell("age-keygen -o wrong; age-keygen -o right; age-keygen -y right")).unwrap();
    let node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    history.write(&db, 20);
    let line = format!("{RUN} --endpoints={}", url(&node));
    let mut run = Tool::spawn(dir.path(), &format!("{line} --recipient={recipient}"));
    run.wait_for("stored a base");
    history.write(&db, 20);
    run.stop();
    assert_has(&fails(&dir, &line), &["is encrypted: give --recipient"]);
    assert_has(&ok(&dir, "backup verify"), &["only the checksums"]);
    for (flags, text) in [
        ("", "give the secret key"),
        ("--identity=AGE-SECRET-KEY-1SECRET", "the name of a file"),
        ("--identity=wrong", "no key of --identity decrypts"),
    ] {
        let printed = fails(&dir, &format!("backup restore --data-dir=restored {flags}"));
        assert_has(&printed, &[text]);
        assert!(
            !printed.contains("last good moment") && !printed.contains("1SECRET"),
            "{printed}"
        );
        assert!(!dir.path().join("restored").exists());
    }
    fails(&dir, "backup verify --identity=wrong");
    ok(&dir, "backup verify --identity=wrong --identity=right");
    assert_eq!(
        Db::of(&restore(&dir, "--identity=right --bump-revision=0")).state(),
        db.state()
    );
    let body = shell("tail -n +2 quorate.backup/base-data/* | head -c -65 | age -d -i right");
    assert_eq!(body[..4], [0x28, 0xb5, 0x2f, 0xfd], "the magic number of zstd");
}

#[test]
fn a_full_disk_is_reported_and_the_backup_continues_when_there_is_room() {
    requires!(Mounts);
    let dir = TestDir::new();
    let root = dir.path().join("quorate.backup");
    fs::create_dir(&root).unwrap();
    let _volume = Tmpfs::mount(&root, 4);
    let node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    let mut run = Tool::spawn(dir.path(), &format!("{RUN} --endpoints={}", url(&node)));
    run.wait_for("stored a base");
    history.write(&db, 20);
    wait_for_backup(&dir);
    let filler = root.join("filler");
    wait::until("the writer to report the full disk", TIMEOUT, || {
        fill_up(&filler);
        history.write(&db, 5);
        run.printed().contains("No space left on device").then_some(())
    });
    last_good(&run.printed());
    ok(&dir, "backup verify");
    let printed = fails(&dir, "backup restore --data-dir=quorate.backup/restored");
    assert_has(&printed, &["o space"]);
    last_good(&printed);
    assert!(!root.join("restored").exists());
    history.write(&db, 20);
    fs::remove_file(filler).unwrap();
    wait_for_backup(&dir);
    run.stop();
    assert!(
        files(&root.join("segments"))
            .iter()
            .all(|file| !file.to_str().unwrap().contains('#'))
    );
    assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), db.state());
}

#[test]
fn a_cluster_that_went_back_in_time_never_continues_the_backup() {
    let dir = TestDir::new();
    let mut node = start(&dir);
    let db = Db::of(&node);
    let data_dir = node.config.data_dir();
    let copy = dir.path().join("copy");
    let write = |count, value| (0..count).for_each(|_| _ = db.put("a", value, 0));
    write(2, "common");
    node.kill();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&data_dir, &copy])
            .status()
            .unwrap()
            .success()
    );
    node.restart();
    write(10, "lost");
    let line = format!("{RUN} --endpoints={}", url(&node));
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    run.stop();
    let backed_up = db.state();
    node.kill();
    fs::remove_dir_all(&data_dir).unwrap();
    fs::rename(copy, data_dir).unwrap();
    node.restart();
    // Behind the backup, past it with the same last write, and past it without the rows to compare.
    for round in 0..3 {
        assert_has(&fails(&dir, &line), &["has lost writes", "use a new location"]);
        fs::remove_file(dir.path().join("quorate.backup/diverged")).unwrap();
        write(1, "another history");
        write(30, "lost");
        if round == 1 {
            db.compact();
        }
    }
    assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), backed_up);
}

#[test]
fn a_writer_replaces_what_the_store_has_lost() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let root = dir.path().join("quorate.backup");
    let line = format!("{RUN} --endpoints={}", url(&node));
    Generator::new().write(&db, 20);
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    fs::rename(&root, dir.path().join("lost")).unwrap();
    wait::until("a second base", TIMEOUT, || {
        (run.printed().matches("stored a base").count() > 1).then_some(())
    });
    run.stop();
    ok(&dir, "backup verify");

    let once = format!("{line} --once");
    for value in ["1", "2"] {
        db.put("key", value, 0);
        assert!(!ok(&dir, &once).contains("stored a base"));
    }
    let segments = files(&root.join("segments"));
    fs::write(&segments[segments.len() - 2], "corrupt").unwrap();
    assert_has(&ok(&dir, &once), &["checksum does not match", "stored a base"]);
    assert_has(&fails(&dir, "backup list"), &["after a gap"]);
    assert_has(&ok(&dir, &format!("{once} --new-base")), &["stored a base"]);
    fs::remove_file(root.join("manifest")).unwrap();
    assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), db.state());
}

#[test]
fn a_full_temporary_directory_is_not_taken_for_corruption() {
    requires!(Mounts);
    let dir = TestDir::new();
    let node = start(&dir);
    let line = format!("{RUN} --once --endpoints={}", url(&node));
    ok(&dir, &line);
    let revision = Db::of(&node).put("key", &"x".repeat(1_200_000), 0);
    ok(&dir, &line);
    let temporary = dir.path().join("temporary");
    fs::create_dir(&temporary).unwrap();
    let _volume = Tmpfs::mount(&temporary, 1);
    let variables = [("TMPDIR", temporary.display().to_string())];
    let restore = Tool::spawn_with(dir.path(), &format!("backup restore --revision={revision}"), &variables);
    assert_has(&restore.ends(false), &["TMPDIR", "No space left"]);
}

/// A cut can't show this on ext4, whose journal commits the new directories with the next sync of any file.
#[test]
fn the_parents_of_a_new_backup_are_synced() {
    requires!(program("strace"));
    let dir = TestDir::new();
    let node = start(&dir);
    let output = Command::new("strace")
        .args(["-f", "-y", "-e", "trace=fsync", "-o", "syncs"])
        .arg(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")))
        .args(["backup", "run", "--once", "backups/kv", "--endpoints", &url(&node)])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let syncs = fs::read_to_string(dir.path().join("syncs")).unwrap();
    let top = dir.path().canonicalize().unwrap();
    let top = top.display();
    assert_has(&syncs, &[&format!("<{top}>"), &format!("<{top}/backups>")]);
}

#[test]
fn a_list_fails_without_bases_and_a_restore_by_age_names_its_moment() {
    let dir = TestDir::new();
    let node = start(&dir);
    let mut run = Tool::spawn(dir.path(), &format!("{RUN} --endpoints={}", url(&node)));
    run.wait_for("stored a base");
    Db::of(&node).put("key", "1", 0);
    let written = Instant::now();
    // The restore must find its moment although it starts late.
    std::thread::sleep(Duration::from_secs(2));
    wait_for_backup(&dir);
    let age_ms = written.elapsed().as_millis();
    let members = "--name=a --initial-advertise-peer-urls=http://a:1 --initial-cluster=a=http://a:1,b=http://b:1";
    let printed = ok(&dir, &format!("backup restore --time={age_ms}ms {members}"));
    assert_has(&printed, &["an age names another moment each time", "with --time=20"]);
    run.stop();
    for name in ["bases", "base-data"] {
        fs::remove_dir_all(dir.path().join("quorate.backup").join(name)).unwrap();
    }
    assert_has(
        &fails(&dir, "backup list"),
        &["nothing is restorable", "no usable base"],
    );
}
