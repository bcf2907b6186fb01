use std::cell::RefCell;
use std::path::Path;

use quorate_client::srv::{LookupError, Target};

use super::peer_status::Hex;
use super::*;
use crate::bootstrap::mock_peers::{config, nowhere};
use crate::bootstrap::peers::{Peers, Responses};
use crate::bootstrap::{Prepared, Start, discovery, prepare};

const A: &str = "http://127.0.0.1:1";
const B: &str = "http://127.0.0.2:1";
const FOUNDERS: &str = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.2:1";

/// Another member, which returns one status after the other and then repeats the last. `None`: it does not respond.
struct MockPeer<'a> {
    lines: RefCell<Vec<Option<PeerStatus>>>,
    /// The promise that must be on disk whenever this one is queried.
    promise: &'a Path,
    requested: RefCell<Vec<String>>,
}

impl Peers for MockPeer<'_> {
    fn get(&self, urls: &[Url], path: &'static str, timeout: Duration) -> Responses {
        assert_eq!(path, peer_status::PATH);
        self.requested
            .borrow_mut()
            .push(std::fs::read_to_string(self.promise).unwrap());
        let mut lines = self.lines.borrow_mut();
        let line = if lines.len() > 1 {
            lines.remove(0)
        } else {
            lines[0].clone()
        };
        let response = |url: Url| {
            let body = line.as_ref().map(|status| serde_json::to_vec(status).unwrap());
            let reply = body.map(|body| Reply {
                body: body.into(),
                ..Reply::default()
            });
            (url, reply.ok_or(Failure::TimedOut(timeout)))
        };
        Box::new(urls.iter().cloned().map(response).collect::<Vec<_>>().into_iter())
    }
}

struct Outcome {
    prepared: Result<Prepared, Error>,
    /// The statuses that the member published for its peers.
    statuses: Vec<Option<PeerStatus>>,
    /// Its startup status after each round of requests.
    startup_statuses: Vec<StartupStatus>,
    /// Its promise, each time when the others were queried.
    promises: Vec<String>,
}

/// Starts member `a`. `names`: the responses of DNS.
fn start(root: &Path, args: &[&str], names: &[&[&str]], lines: &[Option<PeerStatus>]) -> Outcome {
    let data_dir = format!("--data-dir={}", root.display());
    let own = [
        "--name=a",
        "--initial-advertise-peer-urls=http://127.0.0.1:1",
        "--initial-cluster-state=auto",
    ];
    let args: Vec<_> = own.iter().chain([&data_dir.as_str()]).chain(args).copied().collect();
    let other = MockPeer {
        lines: RefCell::new(lines.to_vec()),
        promise: &root.join("member/promise.json"),
        requested: RefCell::default(),
    };
    let statuses = RefCell::default();
    let startup_statuses = RefCell::default();
    let lookups = std::cell::Cell::new(0);
    let lookup = |name: &str| {
        if name.contains("-ssl") {
            return Err(LookupError::NotFound(name.to_owned()));
        }
        let at = lookups.replace(lookups.get() + 1).min(names.len() - 1);
        let target = |host: &&str| Target {
            priority: 0,
            weight: 0,
            host: (*host).to_owned(),
            port: 1,
        };
        Ok(names[at].iter().map(target).collect())
    };
    let sources = Sources {
        resolve: &nowhere,
        lookup: &lookup,
        discovery: &|_| Err(discovery::Error::SizeNotFound("token".to_owned())),
        peers: &other,
        publish_peer_status: &|line| Vec::push(&mut statuses.borrow_mut(), line),
        publish_startup_status: &|status| Vec::push(&mut startup_statuses.borrow_mut(), status),
        resolve_timeout: Duration::ZERO,
    };
    let prepared = prepare(&config(&args), &sources);
    Outcome {
        prepared,
        statuses: statuses.into_inner(),
        startup_statuses: startup_statuses.into_inner(),
        promises: other.requested.into_inner(),
    }
}

/// The ids that `--initial-cluster` gives.
fn founded() -> (u64, u64, u64) {
    let settings = config(&["--name=a", "--initial-advertise-peer-urls=http://127.0.0.1:1", FOUNDERS]);
    let founders = quorate_datadir::initial_cluster::found(&settings.founding(), &nowhere, Duration::ZERO).unwrap();
    let other = founders.members.iter().find(|member| member.id != founders.member_id);
    (founders.cluster_id, founders.member_id, other.unwrap().id)
}

#[test]
fn founders_keep_their_promise() {
    let temp = tempfile::tempdir().unwrap();
    let (cluster, a, b) = founded();
    // The other one starts later.
    let outcome = start(
        temp.path(),
        &[FOUNDERS],
        &[],
        &[None, Some(PeerStatus::promise(cluster, 20))],
    );
    let prepared = outcome.prepared.unwrap();
    assert_eq!((prepared.start, prepared.identity.cluster.0), (Start::Found, cluster));
    let incarnation = prepared.identity.incarnation;
    assert_eq!(prepared.record.founded_with, [(a, incarnation), (b, 20)].into());
    assert_eq!(outcome.statuses[0], Some(PeerStatus::promise(cluster, incarnation)));
    assert_eq!(outcome.statuses.last().unwrap(), &None, "its data speaks for it now");
    assert_eq!(outcome.promises.len(), 2);
    assert!(outcome.promises[0].contains(&format!("{incarnation:x}")));
    drop(prepared);
    let again = start(temp.path(), &[FOUNDERS], &[], &[None]).prepared.unwrap();
    assert_eq!((again.start, again.identity.incarnation), (Start::Restart, incarnation));
    assert_eq!(again.record.founded_with.len(), 2);
}

fn running(cluster: u64, urls: &[&str], incarnation: Option<u64>) -> Option<PeerStatus> {
    let row = |(id, url): (u64, &&str)| MemberRow {
        id: Hex(id),
        name: String::new(),
        peer_urls: vec![(*url).to_owned()],
        client_urls: Vec::new(),
        is_learner: false,
        incarnation: incarnation.map(Hex),
    };
    Some(PeerStatus::Member {
        cluster_id: Hex(cluster),
        founded_with: Default::default(),
        members: Some((1..).zip(urls).map(row).collect()),
        removed: None,
    })
}

#[test]
fn a_member_joins_when_it_is_added() {
    let (cluster, ..) = founded();
    // As a founder that was replaced, and as a member that was no founder.
    for list in [FOUNDERS, "--initial-cluster=b=http://127.0.0.2:1"] {
        let temp = tempfile::tempdir().unwrap();
        let lines = [running(cluster, &[B], None), running(cluster, &[B, A], None)];
        let outcome = start(temp.path(), &[list], &[], &lines);
        let prepared = outcome.prepared.unwrap();
        assert_eq!((prepared.start, prepared.identity.member), (Start::Join, MemberId(2)));
        let InitialMembers::Joined(members) = prepared.record.origin else {
            panic!()
        };
        assert_eq!(members.len(), 2);
    }
}

#[test]
fn a_lost_disk_is_reported_while_a_quorum_confirms_it() {
    let temp = tempfile::tempdir().unwrap();
    let (cluster, ..) = founded();
    let lines = [
        None,
        running(cluster, &[A, B], Some(9)),
        running(cluster, &[B], None),
        running(cluster, &[B, A], None),
    ];
    let outcome = start(temp.path(), &[FOUNDERS], &[], &lines);
    assert_eq!(outcome.prepared.unwrap().start, Start::Join);
    let lost = |status: &StartupStatus| status.current_disk_loss().map(|lost| (lost.cluster.0, lost.member));
    let reported: Vec<_> = outcome.startup_statuses.iter().map(lost).collect();
    assert_eq!(reported, [None, Some((cluster, MemberId(1))), None, None]);
    let (last, before) = outcome.startup_statuses.split_last().unwrap();
    assert_eq!(*last, StartupStatus::starting(ClusterId(cluster), MemberId(2)));
    let waits = |status: &StartupStatus| status.stage == Stage::Waiting && !status.reasons.is_empty();
    assert!(before.iter().all(waits), "{before:?}");
}

/// The removed member has no other way to know that all founders may have been replaced since.
#[test]
fn a_removed_member_joins_only_its_cluster() {
    let temp = tempfile::tempdir().unwrap();
    let (cluster, ..) = founded();
    let promise = || Some(PeerStatus::promise(cluster, 20));
    drop(start(temp.path(), &[FOUNDERS], &[], &[promise()]).prepared.unwrap());
    DataDir::mark_removed(temp.path(), None).unwrap();
    let lines = [promise(), running(0xc2, &[A], None), running(cluster, &[A], None)];
    let outcome = start(temp.path(), &[FOUNDERS], &[], &lines);
    let prepared = outcome.prepared.unwrap();
    assert_eq!((prepared.start, prepared.identity.cluster.0), (Start::Join, cluster));
    assert_eq!(
        outcome.statuses,
        [
            Some(PeerStatus::Waits),
            Some(PeerStatus::Waits),
            Some(PeerStatus::Waits),
            None
        ]
    );
}

#[test]
fn dns_names_founders_only_if_they_are_as_many_as_expected() {
    let temp = tempfile::tempdir().unwrap();
    let (cluster, ..) = founded();
    let names: [&[&str]; 4] = [
        &["127.0.0.1"],
        &["127.0.0.1", "127.0.0.2", "127.0.0.3"],
        &["127.0.0.1", "127.0.0.2"],
        // The member keeps to the first list.
        &["127.0.0.1", "127.0.0.3"],
    ];
    let args = ["--discovery-srv=kv.test", "--initial-cluster-size=2"];
    let lines = [None, None, None, running(cluster, &[A], None)];
    let outcome = start(temp.path(), &args, &names, &lines);
    assert_eq!(outcome.prepared.unwrap().start, Start::Join);
    let promised = |statuses: &Option<PeerStatus>| matches!(statuses, Some(PeerStatus::Promise { .. }));
    let promised: Vec<_> = outcome.statuses.iter().map(promised).collect();
    assert_eq!(promised, [false, false, true, false, false]);
}

#[test]
fn a_member_is_in_no_other_cluster_than_the_expected_one() {
    let temp = tempfile::tempdir().unwrap();
    let (cluster, ..) = founded();
    let expected = format!("--expect-cluster-id={cluster:x}");
    let lines = [Some(PeerStatus::promise(cluster, 20)), running(cluster, &[A], None)];
    let joined = start(temp.path(), &[FOUNDERS, &expected], &[], &lines);
    assert_eq!(joined.prepared.unwrap().start, Start::Join);
    let other = start(temp.path(), &["--expect-cluster-id=c2"], &[], &[None])
        .prepared
        .unwrap_err();
    assert!(other.to_string().contains("--expect-cluster-id=c2, but"), "{other}");
    let empty = tempfile::tempdir().unwrap();
    let founds = ["--initial-cluster-state=new", &expected];
    let refused = start(empty.path(), &founds, &[], &[None]).prepared.unwrap_err();
    assert!(refused.to_string().contains("a member founds no cluster"), "{refused}");
}
