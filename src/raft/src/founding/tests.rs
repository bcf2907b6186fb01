use super::*;

const CLUSTER: u64 = 0xc1;

fn own() -> Newcomer {
    Newcomer {
        incarnation: 10,
        list: Some(FounderList {
            cluster: CLUSTER,
            own: 1,
            founders: [1, 2, 3].into(),
        }),
        expected: None,
        add: "etcdctl member add a".to_owned(),
    }
}

fn promise(incarnation: u64) -> PeerState {
    let cluster = CLUSTER;
    PeerState::Promise { cluster, incarnation }
}

fn founded(with: &[(u64, u64)], row: Option<Row>) -> PeerState {
    PeerState::Member(ClusterView {
        cluster: CLUSTER,
        founded_with: with.iter().copied().collect(),
        row,
    })
}

fn probes(state: [Result<PeerState, String>; 2]) -> Vec<Probe> {
    let probes = |(state, founder)| Probe {
        name: format!("m{founder}"),
        founder: Some(founder),
        state,
    };
    state.into_iter().zip([2, 3]).map(probes).collect()
}

fn waits(own: &Newcomer, state: [Result<PeerState, String>; 2]) -> String {
    match decide(own, &probes(state)) {
        Verdict::Wait(reasons) => reasons.join("\n"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_member_founds_with_the_consent_of_every_founder() {
    let all = Verdict::Found([(1, 10), (2, 20), (3, 30)].into());
    assert_eq!(decide(&own(), &probes([Ok(promise(20)), Ok(promise(30))])), all);
    // The second has founded already, so it consents by having done so with this member.
    let second = founded(&[(1, 10), (2, 20), (3, 30)], None);
    assert_eq!(decide(&own(), &probes([Ok(second.clone()), Ok(promise(30))])), all);
    // The third has lost its disk since.
    assert_eq!(decide(&own(), &probes([Ok(second), Ok(promise(31))])), all);
}

#[test]
fn a_member_waits_without_the_consent_of_a_founder() {
    let silent = || Err("connection refused".to_owned());
    assert!(waits(&own(), [Ok(promise(20)), silent()]).starts_with("m3 does not respond: connection refused"));
    let other = PeerState::Promise {
        cluster: 0xc2,
        incarnation: 30,
    };
    assert!(waits(&own(), [Ok(promise(20)), Ok(other)]).contains("m3 wants to found cluster c2, and this one c1"));
    assert!(waits(&own(), [Ok(PeerState::Waits), Ok(promise(30))]).contains("m2 has no data, and founds no cluster"));
    // This member took part with another disk, and no quorum responds.
    let before = founded(&[(1, 9), (2, 20), (3, 30)], None);
    assert!(waits(&own(), [Ok(promise(20)), Ok(before)]).contains("did not found it with this data directory"));
    assert!(waits(&own(), [Ok(promise(20)), Ok(founded(&[], None))]).contains("did not found it with this"));
}

#[test]
fn a_member_joins_only_as_one_that_never_started() {
    let listed = |incarnation| {
        let member = 7;
        founded(&[], Some(Row::Listed { member, incarnation }))
    };
    let silent = || Err("connection refused".to_owned());
    for fresh in [None, Some(10)] {
        let verdict = decide(&own(), &probes([silent(), Ok(listed(fresh))]));
        assert_eq!(verdict, Verdict::Join { probe: 1, member: 7 });
    }
    assert!(waits(&own(), [silent(), Ok(listed(Some(9)))]).contains("member 7 has served with another data directory"));
    let seen = waits(&own(), [Ok(listed(None)), Ok(listed(Some(9)))]);
    assert!(
        seen.contains("so its disk was lost"),
        "only one has talked to it: {seen}"
    );
    let missing = || Ok(founded(&[(1, 10)], Some(Row::Missing)));
    let reasons = waits(&own(), [Ok(promise(20)), missing()]);
    assert_eq!(reasons.lines().count(), 1, "{reasons}");
    assert!(
        reasons.contains("cluster c1 does not list this member: add it with 'etcdctl member add a'"),
        "{reasons}"
    );
}

/// A controller removes the member because of this, so it must not be said of an older moment.
#[test]
fn a_disk_counts_as_lost_only_if_all_quorum_responses_agree() {
    let listed = |member, incarnation| Ok(founded(&[], Some(Row::Listed { member, incarnation })));
    let silent = || Err("connection refused".to_owned());
    let missing = || Ok(founded(&[], Some(Row::Missing)));
    let lost = |state| lost(&own(), &probes(state)).map(|lost| (lost.cluster, lost.member));
    assert_eq!(lost([listed(7, Some(9)), silent()]), Some((CLUSTER, 7)));
    assert_eq!(lost([listed(7, Some(9)), listed(7, Some(9))]), Some((CLUSTER, 7)));
    assert_eq!(lost([listed(7, Some(9)), Ok(founded(&[], None))]), Some((CLUSTER, 7)));
    assert_eq!(lost([listed(7, None), listed(7, Some(9))]), Some((CLUSTER, 7)));
    assert_eq!(lost([listed(7, Some(10)), silent()]), None, "it has this directory");
    assert_eq!(lost([listed(7, None), silent()]), None, "it has never started");
    assert_eq!(lost([listed(7, Some(9)), missing()]), None, "it was removed meanwhile");
    assert_eq!(
        lost([listed(7, Some(9)), listed(8, None)]),
        None,
        "and it was added again"
    );
    assert_eq!(lost([listed(7, Some(9)), listed(8, Some(9))]), None);
    assert_eq!(lost([Ok(promise(20)), Ok(founded(&[(1, 9)], None))]), None, "no quorum");
    let other = Newcomer {
        expected: Some(0xc2),
        ..own()
    };
    assert_eq!(super::lost(&other, &probes([listed(7, Some(9)), silent()])), None);
}

#[test]
fn a_member_that_expects_a_cluster_founds_none() {
    let expects = |expected| Newcomer {
        expected: Some(expected),
        ..own()
    };
    assert!(waits(&expects(CLUSTER), [Ok(promise(20)), Ok(promise(30))]).contains("no quorum of cluster c1"));
    let listed = || {
        Ok(founded(
            &[],
            Some(Row::Listed {
                member: 7,
                incarnation: None,
            }),
        ))
    };
    let joins = decide(&expects(CLUSTER), &probes([Ok(promise(20)), listed()]));
    assert_eq!(joins, Verdict::Join { probe: 1, member: 7 });
    assert!(waits(&expects(0xc2), [Ok(promise(20)), listed()]).contains("this one belongs to c2"));
}

#[test]
fn a_list_of_one_agrees_with_itself() {
    let only_founder = FounderList {
        cluster: CLUSTER,
        own: 1,
        founders: [1].into(),
    };
    let own = Newcomer {
        list: Some(only_founder),
        ..own()
    };
    assert_eq!(decide(&own, &[]), Verdict::Found([(1, 10)].into()));
}

#[test]
fn only_a_dns_response_of_the_given_size_is_a_list() {
    assert!(is_complete_list(3, 3));
    assert!(!is_complete_list(2, 3) && !is_complete_list(4, 3));
}
