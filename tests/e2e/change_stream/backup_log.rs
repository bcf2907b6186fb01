//! `backup log` names the moment of each change.

use super::backup::{RUN, wait_for_backup};
use super::history::{Db, delete};
use super::{Tool, assert_has, fails, ok, start, url};
use crate::support::TestDir;

#[test]
fn the_log_has_each_change_below_a_prefix_and_says_what_it_lacks() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let line = format!("{RUN} --endpoints={}", url(&node));
    db.put("/app/before", "1", 0);
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    let begun = wait_for_backup(&dir);
    db.put("/app/a\n", "1", 0);
    db.put("/other", "1", 0);
    db.send(delete("/app/", "/app0"));
    let ended = wait_for_backup(&dir);
    run.stop();
    db.put("/app/unwatched", "1", 0);
    ok(&dir, &format!("{line} --once"));
    db.put("/app/in-a-gap", "1", 0);
    db.put("/other", "2", 0);
    db.put("/other", "3", 0);
    db.compact();
    ok(&dir, &format!("{line} --once"));
    db.put("/app/last", "1", 0);
    ok(&dir, &format!("{line} --once"));

    let log = ok(&dir, "backup log /app/");
    let is_start = |line: &&str| line.contains("changes since");
    let (starts, changes): (Vec<_>, Vec<_>) = log.lines().partition(is_start);
    assert_eq!(starts.len(), 2, "{log}");
    assert_has(starts[0], &["(revision 2)"]);
    assert_has(starts[1], &["after a gap", "(revision 9)"]);
    let fields = Vec::from_iter(changes.iter().map(|line| Vec::from_iter(line.split_whitespace())));
    let expected = [
        r"3 put /app/a\n",
        r"5 delete /app/a\n",
        "5 delete /app/before",
        "6 put /app/unwatched",
        "10 put /app/last",
    ];
    assert_eq!(Vec::from_iter(fields.iter().map(|line| line[1..].join(" "))), expected);
    let times = Vec::from_iter(fields.iter().map(|line| line[0]));
    // A machine that stalls for seconds makes the backup doubt its times.
    let is_plausible = |time: &&str| (&*begun..=&*ended).contains(time) || *time == "unknown";
    assert!(times[..3].iter().all(is_plausible), "{begun} {ended}\n{log}");
    assert_eq!(times[3..], ["unknown"; 2]);

    let segments = std::fs::read_dir(dir.path().join("quorate.backup/segments")).unwrap();
    let newest = segments.map(|entry| entry.unwrap().path()).max().unwrap();
    std::fs::write(newest, "torn").unwrap();
    assert_has(&fails(&dir, "backup log /app/"), &["segments/"]);
}
