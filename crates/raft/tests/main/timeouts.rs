//! Election timeouts are random, so that two replicas rarely start an election at once (section 5.2
//! of the paper; etcd's raft_paper_test.go has the same tests).

use std::time::Duration;

use ringfort_raft::{Body, Config, Configuration, Group, InitialState, Message, Role, Round};
use ringfort_types::{Index, Monotonic, ReplicaId, Term};

const START: Monotonic = Monotonic(1_000_000_000);
const SEEDS: u64 = 500;
/// A replica that starts this much later finds the election in progress.
const HEAD_START: Duration = Duration::from_millis(50);

fn follower(replica: u64, voters: u64, seed: u64) -> Group {
    let configuration = Configuration::initial((1..=voters).map(ReplicaId));
    let restored = InitialState { configuration, ..InitialState::default() };
    Group::new(Config::new(ReplicaId(replica), seed), restored, START)
}

/// How long the replica waits from this time on.
fn time_to_election(group: &Group, from: Monotonic) -> Duration {
    group.deadline().unwrap().since(from)
}

/// How long a candidate without any answer waits until its next election.
fn candidate(replica: u64, voters: u64, seed: u64) -> Duration {
    let mut group = follower(replica, voters, seed);
    let asked = group.deadline().unwrap();
    group.handle_tick(asked);
    assert_eq!(group.role(), Role::PreCandidate);
    time_to_election(&group, asked)
}

fn check_spread(waits: impl Iterator<Item = Duration>) {
    let timeout = Config::new(ReplicaId(1), 0).settings.election_timeout;
    let mut tenths = [0; 10];
    for wait in waits {
        assert!(wait >= timeout && wait < 2 * timeout, "{wait:?}");
        let tenth = (wait - timeout).as_nanos() * 10 / timeout.as_nanos();
        tenths[usize::try_from(tenth).unwrap()] += 1;
    }
    assert!(tenths.iter().all(|count| *count > 0), "of each tenth: {tenths:?}");
}

#[test]
fn followers_wait_for_a_random_time_between_one_timeout_and_two() {
    check_spread((0..SEEDS).map(|seed| time_to_election(&follower(1, 3, seed), START)));
}

#[test]
fn candidates_wait_for_a_random_time_between_one_timeout_and_two() {
    check_spread((0..SEEDS).map(|seed| candidate(1, 3, seed)));
}

/// The percentage of groups in which two replicas start almost at once. All get the same seed, as a
/// host may do.
fn conflicts(voters: u64, wait: impl Fn(u64, u64) -> Duration) -> u64 {
    let conflict = |seed: &u64| {
        let mut waits: Vec<_> = (1..=voters).map(|replica| wait(replica, *seed)).collect();
        waits.sort_unstable();
        waits[1] - waits[0] < HEAD_START
    };
    (0..SEEDS).filter(conflict).count() as u64 * 100 / SEEDS
}

#[test]
fn usually_one_replica_starts_an_election_first() {
    // Uniformly distributed times give 14 percent with three replicas and 23 with five.
    for (voters, most) in [(3, 18), (5, 28)] {
        let followers =
            conflicts(voters, |id, seed| time_to_election(&follower(id, voters, seed), START));
        assert!(followers <= most, "followers, {voters} voters: {followers} of a hundred");
        let candidates = conflicts(voters, |id, seed| candidate(id, voters, seed));
        assert!(candidates <= most, "candidates, {voters} voters: {candidates} of a hundred");
    }
}

#[test]
fn a_replica_of_low_priority_stops_waiting_for_one_with_an_older_log() {
    let mut cluster = crate::support::cluster(3);
    let leader = crate::support::elect(&mut cluster);
    let (to, from) = (ReplicaId(leader.0 % 3 + 1), ReplicaId((leader.0 + 1) % 3 + 1));
    let mut witness = cluster.with(to, |node, _| node.group.clone()).flatten().unwrap();
    witness.set_priority(ringfort_raft::Priority::Low);
    let (now, term) = (cluster.now, witness.leader().term);
    let body = Body::Heartbeat { commit: Index(0), round: Round(1), lease: Duration::ZERO };
    witness.handle_message(now, Message { from: leader, to, term, body });
    let asked = now + Duration::from_millis(1_500);
    for (last, waits) in [(witness.last(), true), (ringfort_raft::Position::default(), false)] {
        let (term, body) = (Term(term.0 + 1), Body::PreVote { last });
        witness.handle_message(asked, Message { from, to, term, body });
        assert_eq!(witness.deadline() > Some(asked), waits);
    }
}

/// A follower that heard its leader long after its start.
fn follower_of(leader: u64, heard: Monotonic, seed: u64) -> Group {
    let mut group = follower(1, 3, seed);
    let body = Body::Heartbeat { commit: Index(0), round: Round(1), lease: Duration::ZERO };
    let (from, to) = (ReplicaId(leader), ReplicaId(1));
    group.handle_message(heard, Message { from, to, term: Term(1), body });
    assert_eq!(group.leader().leader, Some(from));
    group
}

#[test]
fn a_broken_connection_to_the_leader_moves_the_election_to_the_end_of_the_lease() {
    let heard = START + Duration::from_secs(60);
    let settings = Config::new(ReplicaId(1), 0).settings;
    let mut fifths = [0; 5];
    for seed in 0..SEEDS {
        let mut group = follower_of(2, heard, seed);
        let before = time_to_election(&group, heard);
        group.handle_disconnected(heard, ReplicaId(3));
        group.handle_unreachable(ReplicaId(2));
        assert_eq!(time_to_election(&group, heard), before, "neither is a reason for an election");
        group.handle_disconnected(heard, ReplicaId(2));
        let wait = time_to_election(&group, heard);
        fifths[usize::try_from((wait - settings.lease).as_millis() / 10).unwrap()] += 1;
        group.handle_disconnected(heard, ReplicaId(2));
        assert_eq!(time_to_election(&group, heard), wait, "seed {seed}: a different result");
        let body = Body::Heartbeat { commit: Index(0), round: Round(2), lease: Duration::ZERO };
        let (from, to) = (ReplicaId(2), ReplicaId(1));
        group.handle_message(heard, Message { from, to, term: Term(1), body });
        let wait = time_to_election(&group, heard);
        assert!(wait >= settings.election_timeout, "a follower returns to its leader");
    }
    assert!(fifths.iter().all(|count| *count > 0), "of each 10 ms: {fifths:?}");
}

#[test]
fn a_lease_follows_the_timeouts_and_never_outgrows_the_wait_after_a_start() {
    let (formed, millis) = (Config::new(ReplicaId(1), 0).settings, Duration::from_millis);
    assert_eq!(formed.with_timing(formed.heartbeat, formed.election_timeout), formed);
    let with = |heartbeat, timeout| {
        let settings = formed.with_timing(millis(heartbeat), millis(timeout));
        [settings.lease, settings.lease_margin, settings.lease_max].map(|time| time.as_millis())
    };
    assert_eq!(with(50, 600), [210, 21, 1_000]);
    assert_eq!(with(200, 1_000), [700, 70, 1_000], "a lease lasts for three heartbeats");
    assert_eq!(with(100, 300), [270, 27, 1_000], "a lease ends before the election timeout");
    assert_eq!(with(50, 10_000), [900, 90, 1_000]);
}

#[test]
fn a_heartbeat_from_before_a_change_renews_no_lease() {
    let (formed, millis) = (Config::new(ReplicaId(1), 0).settings, Duration::from_millis);
    let mut cluster = crate::support::cluster(3);
    let leader = crate::support::elect(&mut cluster);
    let sent = cluster.now + Duration::from_secs(10);
    let mut group = cluster.with(leader, |node, _| node.group.clone()).flatten().unwrap();
    let (term, follower) = (group.leader().term, ReplicaId(leader.0 % 3 + 1));
    group.set_timing(cluster.now, &formed.with_timing(millis(50), millis(250)));
    group.set_timing(sent + millis(1), &formed);
    group.handle_coalesced_ack(sent + millis(40), follower, term, sent);
    assert!(!group.holds_lease(sent + millis(200)), "the follower has promised 175 ms");
    group.handle_coalesced_ack(sent + millis(140), follower, term, sent + millis(100));
    assert!(group.holds_lease(sent + millis(400)));
}
