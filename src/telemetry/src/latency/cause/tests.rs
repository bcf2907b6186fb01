use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A healthy cluster of three, as `kv-1` sees it.
fn healthy(leader: u64) -> Evidence {
    let peer = |id| Peer {
        id,
        round_trip: ms(1),
        ..Peer::default()
    };
    Evidence {
        roster: Arc::new(Roster {
            own: 1,
            is_learner: false,
            other_voters: vec![2, 3],
            names: (1..=3).map(|id| (id, format!("kv-{id}"))).collect(),
        }),
        leader: Some(leader),
        leader_age: Some(Duration::from_secs(3600)),
        peers: vec![peer(2), peer(3)],
        ..Evidence::default()
    }
}

fn explain(is_read: bool, steps: &[(Step, u64)], evidence: &Evidence) -> String {
    let mut facts = Facts {
        is_read,
        response_bytes: 5000,
        ..Facts::default()
    };
    for (step, millis) in steps {
        facts.steps.add(*step, ms(*millis));
        facts.took += ms(*millis);
    }
    let cause = Cause::of(&facts, evidence);
    format!("{}: {cause}", cause.kind().name())
}

fn write(steps: &[(Step, u64)], evidence: &Evidence) -> String {
    explain(false, steps, evidence)
}

fn read(steps: &[(Step, u64)], evidence: &Evidence) -> String {
    explain(true, steps, evidence)
}

#[test]
fn the_own_disk_is_blamed_for_the_queue_and_for_reads_behind_it() {
    let mut evidence = healthy(2);
    evidence.sync_total = ms(1500);
    evidence.sync_longest = ms(840);
    let disk = "disk: the disk of kv-1 took 840 ms";
    assert_eq!(write(&[(Step::Queue, 900), (Step::Sync, 840)], &evidence), disk);
    assert_eq!(read(&[(Step::Quorum, 1), (Step::Apply, 500)], &evidence), disk);
    assert!(read(&[(Step::Read, 500)], &evidence).starts_with("work: "));
    assert!(write(&[(Step::Sync, 20), (Step::Apply, 500)], &evidence).starts_with("work: "));
}

#[test]
fn a_slow_peer_is_blamed_only_if_the_quorum_needs_it() {
    for leader in 1..=3 {
        let mut evidence = healthy(leader);
        evidence.peers[0].sync = ms(840);
        assert!(write(&[(Step::Quorum, 850)], &evidence).starts_with("unknown: "));
        if leader != 3 {
            evidence.peers[1].is_silent = true;
            assert_eq!(
                write(&[(Step::Quorum, 850)], &evidence),
                "disk: the disk of kv-2 took 840 ms"
            );
        }
    }
}

#[test]
fn a_follower_blames_only_its_link_to_the_leader() {
    let steps = [(Step::Forwarding, 200), (Step::Quorum, 200)];
    let mut evidence = healthy(3);
    evidence.peers[0].round_trip = ms(300);
    assert!(write(&steps, &evidence).starts_with("unknown: "));
    evidence.peers[1].round_trip = ms(200);
    let link = "link: the link between kv-1 and kv-3 took 200 ms for a round trip";
    assert_eq!(write(&steps, &evidence), link);
    assert_eq!(read(&[(Step::Quorum, 200)], &evidence), link);
}

#[test]
fn a_starved_member_is_not_taken_for_a_slow_link_or_client() {
    let mut evidence = healthy(2);
    evidence.peers[0].round_trip = ms(200);
    evidence.peers[0].cpu_wait_percent = 90;
    assert_eq!(
        write(&[(Step::Forwarding, 400)], &evidence),
        "cpu: kv-2 waited 360 ms for a CPU"
    );
    evidence.peers[0].cpu_wait_percent = 0;
    evidence.cpu_wait_percent = 75;
    let starved = "cpu: kv-1 waited 300 ms for a CPU";
    assert_eq!(write(&[(Step::Forwarding, 400)], &evidence), starved);
    assert_eq!(read(&[(Step::Send, 400)], &evidence), starved);
    assert!(write(&[(Step::Limit, 400)], &evidence).starts_with("limit: "));
}

#[test]
fn a_sync_that_explains_more_outweighs_a_busy_machine() {
    let mut evidence = healthy(1);
    evidence.cpu_wait_percent = 60;
    evidence.sync_total = ms(840);
    evidence.sync_longest = ms(840);
    assert!(write(&[(Step::Sync, 850)], &evidence).starts_with("disk: "));
    evidence.cpu_wait_percent = 95;
    assert!(write(&[(Step::Sync, 850), (Step::Send, 400)], &evidence).starts_with("disk: "));
    evidence.stall = ms(800);
    assert!(write(&[(Step::Sync, 850)], &evidence).starts_with("cpu: "));
}

#[test]
fn an_election_and_a_lost_quorum_are_named() {
    let mut evidence = healthy(2);
    evidence.leader_age = Some(ms(10));
    assert_eq!(
        write(&[(Step::Forwarding, 1210)], &evidence),
        "leader: kv-1 waited 1200 ms for a new leader"
    );
    evidence.leader = None;
    assert_eq!(
        read(&[(Step::Quorum, 5000)], &evidence),
        "leader: kv-1 has no leader, and waited 5.0 s for one"
    );
    let mut evidence = healthy(1);
    evidence.peers.iter_mut().for_each(|peer| peer.is_silent = true);
    assert_eq!(
        write(&[(Step::Quorum, 900)], &evidence),
        "link: kv-2 does not respond to kv-1"
    );
}

#[test]
fn a_slow_reader_is_blamed_itself() {
    assert_eq!(
        read(&[(Step::Read, 30), (Step::Send, 2100)], &healthy(1)),
        "client: the client took 2.1 s to read the response of 5000 bytes"
    );
}

#[test]
fn a_member_that_knows_nothing_yet_names_the_step() {
    let evidence = Evidence::default();
    assert_eq!(
        read(&[(Step::Read, 400)], &evidence),
        "work: this member took 400 ms to read the keys for 5000 bytes"
    );
}

#[test]
fn the_own_apply_is_blamed_for_a_quorum_whose_responses_it_held_up() {
    let mut evidence = healthy(2);
    evidence.apply_total = ms(700);
    assert_eq!(
        read(&[(Step::Quorum, 720)], &evidence),
        "work: kv-1 took 700 ms to apply earlier writes"
    );
}
