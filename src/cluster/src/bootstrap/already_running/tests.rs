use super::super::mock_peers::{MockPeers, config, member, nowhere};
use super::*;
use quorate_datadir::initial_cluster::found;

const A: &str = "http://10.0.0.1:2380";
const B: &str = "http://10.0.0.2:2380";
const C: &str = "http://10.0.0.3:2380";

fn founding() -> InitialCluster {
    let args = [
        "--name=a",
        &format!("--initial-advertise-peer-urls={A}"),
        &format!("--initial-cluster=a={A},b={B},c={C}"),
    ];
    found(&config(&args).founding(), &nowhere, Duration::ZERO).unwrap()
}

/// The three members. Those in `served` have client URLs, as members have that served.
fn list(founding: &InitialCluster, served: &[&str]) -> Vec<String> {
    let of = |founder: &quorate_datadir::initial_cluster::FoundingMember| {
        let url = founder.peer_urls[0].raw.as_str();
        member(founder.id, &[url], served.contains(&url))
    };
    founding.members.iter().map(of).collect()
}

#[test]
fn unreachable_peers_do_not_prevent_founding() {
    let peers = MockPeers::default();
    check(&founding(), &peers).unwrap();
    let requests: Vec<_> = [B, C].map(|url| (url.to_owned(), peers::MEMBERS)).into();
    assert_eq!(*peers.requests.borrow(), requests, "the others, and not itself");
}

#[test]
fn members_that_found_with_us_do_not_count() {
    let founding = founding();
    let peers = MockPeers::default()
        .members(B, founding.cluster_id, &list(&founding, &[]))
        .members(C, founding.cluster_id, &list(&founding, &[B, C]));
    check(&founding, &peers).unwrap();
}

/// One member's response is enough, whatever the others respond and in any order.
#[test]
fn a_member_that_has_served_does_not_found_again() {
    let founding = founding();
    for (first, second) in [(B, C), (C, B)] {
        let peers = MockPeers::default()
            .members(first, founding.cluster_id, &list(&founding, &[]))
            .members(second, founding.cluster_id, &list(&founding, &[A, B, C]));
        let refused = check(&founding, &peers).unwrap_err();
        assert_eq!(
            refused.to_string(),
            format!("member {:x} has already been bootstrapped", founding.member_id)
        );
    }
    // As in etcd, this holds even if the response comes from a cluster with another id.
    let peers = MockPeers::default().members(B, 0xabc, &list(&founding, &[A, B, C]));
    assert!(matches!(check(&founding, &peers), Err(Error::AlreadyBootstrapped(_))));
}

#[test]
fn other_settings_and_another_cluster_are_refused_with_both_ids() {
    let founding = founding();
    let peers = MockPeers::default()
        .members(C, 0xdef, &[member(8, &[C], false)])
        .members(B, 0xabc, &[member(7, &[B], true)]);
    let refused = check(&founding, &peers).unwrap_err().to_string();
    assert_eq!(
        refused,
        format!(
            "{B} is a member of cluster abc, but these settings create cluster {:x}: --initial-cluster and \
             --initial-cluster-token must be the same on all founding members",
            founding.cluster_id
        )
    );
}

/// Three of five members were removed and wiped. They must not found a cluster as the majority of the old five.
#[test]
fn a_removed_member_does_not_found_again() {
    let founding = founding();
    let others: Vec<_> = list(&founding, &[B, C])
        .into_iter()
        .filter(|member| !member.contains(A))
        .collect();
    let peers = MockPeers::default().members(B, founding.cluster_id, &others);
    let refused = check(&founding, &peers).unwrap_err().to_string();
    assert_eq!(
        refused,
        format!(
            "member {:x} was removed from cluster {:x}, according to {B}: add it again, and start it with \
             --initial-cluster-state=existing",
            founding.member_id, founding.cluster_id
        )
    );
}

/// A new cluster takes the place of an old one, member by member, at the same URLs.
#[test]
fn members_that_are_being_replaced_are_waited_for() {
    let founding = founding();
    let check_with = |served: bool| {
        let peers = MockPeers::default().members(B, 0xabc, &[member(7, &[B], true), member(8, &[A], served)]);
        match check(&founding, &peers) {
            Err(Error::OtherCluster { is_replaced, .. }) => is_replaced,
            other => panic!("{other:?}"),
        }
    };
    assert!(check_with(true));
    assert!(
        !check_with(false),
        "this member was added there, and has the wrong flags"
    );
}
