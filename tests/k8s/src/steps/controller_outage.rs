//! A controller that crashes, or is unavailable.

use std::time::Duration;

use crate::controller::{self, Actions};
use crate::kubectl::wait_for;
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

/// The controller has finished if it does nothing for this long. It looks at each cluster every 5 seconds.
const IDLE_TIME: Duration = Duration::from_secs(12);

/// Members are removed while the controller is unavailable for longer than the other members wait for it.
pub fn away(settings: &Settings) -> String {
    let release = Release::install(settings, "away", &["stopWaitSeconds=5"]);
    release.wait_members(3, TIMEOUT);
    release.put("kept", "without a quorum");
    let load = release.load();
    load.wait_acknowledged(100);
    controller::stop();
    release.set_replicas(1);
    wait_for("the other pods to end", TIMEOUT, || match release.pods()?.len() {
        1 => Ok(()),
        left => Err(format!("{left} pods are left")),
    });
    controller::start();
    let time = release.wait_members(1, TIMEOUT);
    assert_eq!(release.read("kept").as_deref(), Some("without a quorum"));
    let set = release.get(&["statefulset", NAME]).unwrap();
    assert_eq!(set["spec"]["replicas"], 1);
    format!(
        "one member {:.1} s after the return; {}",
        time.as_secs_f32(),
        finish(load)
    )
}

/// The controller is killed after everything that it does.
pub fn crash(settings: &Settings) -> String {
    let release = Release::install(settings, "crash", &["replicaCount=1"]);
    release.wait_members(1, TIMEOUT);
    let load = release.load();
    let mut actions = Actions::from_now(settings);
    let mut reported = Vec::new();
    for members in [3, 1] {
        release.set_replicas(members);
        let mut done = Vec::new();
        while let Some(action) = actions.next(&release.namespace, IDLE_TIME) {
            controller::crash();
            done.push(action);
            assert!(done.len() < 50, "the controller does not come to an end: {done:?}");
        }
        release.wait_members(members, TIMEOUT);
        assert!(!done.is_empty(), "the log of the controller names no action");
        reported.push(format!("→{members} with a crash after each of {}", done.join(", ")));
    }
    format!("{}; {}", reported.join("; "), finish(load))
}
