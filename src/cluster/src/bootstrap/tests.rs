mod initial_cluster;

use super::mock_peers::{MockPeers, config, member, nowhere};
use super::*;
use std::path::Path;

const A: &str = "http://127.0.0.1:1";
const B: &str = "http://127.0.0.2:1";
const NEW: [&str; 3] = [
    "--name=a",
    "--initial-advertise-peer-urls=http://127.0.0.1:1",
    "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.2:1",
];
const EXISTING: [&str; 3] = [
    "--name=b",
    "--initial-cluster-state=existing",
    "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.2:1",
];

fn prepare_with(root: &Path, args: &[&str], peers: &MockPeers) -> Result<Prepared, Error> {
    let data_dir = format!("--data-dir={}", root.display());
    let args: Vec<_> = [data_dir.as_str()].into_iter().chain(args.iter().copied()).collect();
    let sources = Sources {
        resolve: &nowhere,
        lookup: &|name| Err(quorate_client::srv::LookupError::NotFound(name.to_owned())),
        discovery: &|_| Err(discovery::Error::SizeNotFound("token".to_owned())),
        peers,
        publish_peer_status: &|_| {},
        publish_startup_status: &|_| {},
        resolve_timeout: Duration::ZERO,
    };
    prepare(&config(&args), &sources)
}

/// A running cluster with member `a`, to which `b` was added.
fn running() -> MockPeers {
    MockPeers::default()
        .members(A, 0xc1, &[member(1, &[A], true), member(2, &[B], false)])
        .version(A, "3.7.0")
}

#[test]
fn nothing_is_written_before_a_refusal() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("data");
    let refused = |args: &[&str], peers: &MockPeers| {
        let refused = prepare_with(&root, args, peers).unwrap_err();
        assert!(!matches!(refused, Error::DataDir(_)), "{refused}");
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0, "{args:?}");
    };
    for bad in [
        &["--name=zz", "--initial-cluster=other=http://localhost:2380"][..],
        &["--initial-advertise-peer-urls=http://127.0.0.1:1"],
        &["--initial-cluster-state=existing"],
        &["--discovery-srv=example.com"],
        &["--discovery=http://discovery/token"],
        &EXISTING,
    ] {
        refused(bad, &MockPeers::default());
    }
    // Other members are queried before any file is written.
    refused(&NEW, &MockPeers::default().members(B, 0xc1, &[member(7, &[B], true)]));
    refused(
        &EXISTING,
        &MockPeers::default().members(A, 0xc1, &[member(1, &[A], true)]),
    );
    let members = [member(1, &[A], true), member(2, &[B], false)];
    let running = || MockPeers::default().members(A, 0xc1, &members);
    refused(&EXISTING, &running().version(A, "3.8.0"));
    refused(&EXISTING, &running().of_etcd().version(A, "3.7.0"));
}

#[test]
fn founders_remember_each_other() {
    let temp = tempfile::tempdir().unwrap();
    let first = prepare_with(temp.path(), &NEW, &MockPeers::default()).unwrap();
    assert_eq!((first.start, first.identity.boot), (Start::Found, 1));
    let InitialMembers::Founded(founders) = &first.record.origin else {
        panic!("{:?}", first.record.origin)
    };
    let names: std::collections::BTreeSet<_> = founders.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["a", "b"].into());
    assert!(founders.is_sorted_by_key(|member| member.id));
    assert!(founders.iter().any(|member| member.id == first.identity.member.0));
    let identity = first.identity;
    let origin = first.record.origin.clone();
    drop(first);

    // The member stopped before its first log entry. Flags and other members' responses have changed, but it founds the
    // same cluster.
    let peers = running();
    let mut boot = identity.boot;
    for _ in 0..3 {
        let again = prepare_with(temp.path(), &EXISTING, &peers).unwrap();
        assert_eq!(again.start, Start::Restart);
        assert!(again.previous_boot == boot && again.identity.boot > boot);
        boot = again.identity.boot;
        assert_eq!(again.identity, Identity { boot, ..identity });
        assert_eq!(again.record.origin, origin);
    }
    assert!(peers.requests.borrow().is_empty(), "a member with data queries no peer");
}

#[test]
fn a_joining_member_stores_the_member_list() {
    let temp = tempfile::tempdir().unwrap();
    let first = prepare_with(temp.path(), &EXISTING, &running()).unwrap();
    assert_eq!((first.start, first.identity.boot), (Start::Join, 1));
    assert_eq!(
        (first.identity.member, first.identity.cluster),
        (MemberId(2), ClusterId(0xc1))
    );
    let origin = first.record.origin.clone();
    let InitialMembers::Joined(listed) = &origin else {
        panic!("{origin:?}")
    };
    assert_eq!(listed[0].peer_ur_ls, [A]);
    drop(first);
    let again = prepare_with(temp.path(), &NEW, &MockPeers::default()).unwrap();
    assert_eq!((again.start, again.record.origin), (Start::Restart, origin));
}

#[test]
fn a_member_of_the_first_format_goes_on() {
    let temp = tempfile::tempdir().unwrap();
    std::fs::create_dir(temp.path().join("member")).unwrap();
    let path = temp.path().join("member/identity.json");
    let old = r#"{"format": 1, "cluster_id": "c1", "member_id": "8e9", "incarnation": "7"}"#;
    std::fs::write(&path, old).unwrap();
    for previous_boot in 0..2 {
        let args: &[&str] = if previous_boot == 0 { &NEW } else { &[] };
        let prepared = prepare_with(temp.path(), args, &MockPeers::default()).unwrap();
        let expected = Identity {
            cluster: ClusterId(0xc1),
            member: MemberId(0x8e9),
            incarnation: 7,
            boot: prepared.identity.boot,
        };
        assert_eq!(prepared.previous_boot, previous_boot);
        assert_eq!((prepared.start, prepared.identity), (Start::Restart, expected));
        let InitialMembers::Founded(founders) = prepared.record.origin else {
            panic!()
        };
        assert_eq!((founders.len(), founders[0].id), (1, 0x8e9));
        assert_eq!(
            founders[0].peer_ur_ls,
            [A],
            "as it advertised when it was first started by this version"
        );
    }
}

/// A lost count of starts is refused like a lost identity.
#[test]
fn a_lost_count_of_starts_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    drop(prepare_with(temp.path(), &NEW, &MockPeers::default()).unwrap());
    std::fs::remove_file(temp.path().join("member/boot")).unwrap();
    let refused = prepare_with(temp.path(), &NEW, &MockPeers::default()).unwrap_err();
    assert!(refused.to_string().contains("member/boot"), "{refused}");
}

/// After a crash between count and identity the directory counts as new, so the member decides again.
#[test]
fn a_crash_before_the_identity_leaves_nothing_decided() {
    let temp = tempfile::tempdir().unwrap();
    drop(prepare_with(temp.path(), &NEW, &MockPeers::default()).unwrap());
    std::fs::remove_file(temp.path().join("member/identity.json")).unwrap();
    let again = prepare_with(temp.path(), &EXISTING, &running()).unwrap();
    assert_eq!((again.start, again.previous_boot), (Start::Join, 1));
}
