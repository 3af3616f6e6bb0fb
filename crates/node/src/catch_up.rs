//! Whether a node has caught up, so that another one may be stopped: the check `caught_up` of `/readyz`.
//!
//! A node is ready as soon as it can forward requests. Its own replicas may still be far behind, and a rolling restart that goes on then
//! leaves their shards without a working majority.
//!
//! A replica is *current* if it has, durably, what its leader had committed one look ago. A follower that waits for its turn to get a
//! snapshot hears no commit index, so the word of the leaders ([`Laggards`](crate::Laggards)) counts too. While a group has no
//! leader, its replica stays what it was: the loss of some shards must not take all remaining nodes out of service.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_cluster::control::ClusterMap;
use ringfort_raft::Status;
use ringfort_request::ReadyCheck;
use ringfort_status::Warning;
use ringfort_types::{GroupId, Index, Monotonic, NodeNumber, ShardId};

use crate::Member;

/// The word of the leaders holds for this long. That bridges an election, which would otherwise take all nodes out of service.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);

/// The open replicas of each worker at its last look.
#[derive(Debug, Default)]
pub struct CatchUp {
    looks: BTreeMap<usize, BTreeMap<GroupId, Look>>,
    is_stuck: bool,
    /// When the leaders last found no replica of this node lagging. `None`: never, or they have found one since.
    confirmed: Option<Monotonic>,
}

#[derive(Clone, Copy, Debug)]
struct Look {
    /// What the replica must have at the next look. `None`: it knows no leader.
    due: Option<Index>,
    is_current: bool,
}

/// What the connected nodes report about this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerReports {
    /// No leader reports that this node lags.
    Current,
    /// Some leaders have not reported on their shards yet.
    Unknown,
    /// A leader reports that this node needs a snapshot, or lacks the entries after one.
    Lagging,
}

impl CatchUp {
    /// Takes a look at the open replicas of a worker.
    pub fn handle_groups<'a>(
        &mut self,
        worker: usize,
        groups: impl Iterator<Item = (GroupId, &'a Status)>,
    ) {
        let before = self.looks.entry(worker).or_default();
        let look = |(group, status): (GroupId, &Status)| {
            let last = before.get(&group);
            let due = status.leader.map(|_| status.announced);
            let has = status.commit.min(status.durable);
            let is_level = match last.and_then(|look| look.due).zip(due) {
                // A heartbeat may have arrived before the last look, and the first append after it.
                Some((Index(0), due) | (due, _)) => has >= due,
                None => last.is_some_and(|look| look.is_current),
            };
            let is_current = is_level && !status.lost && status.staged.is_none();
            (group, Look { due, is_current })
        };
        *before = groups.map(look).collect();
    }

    /// Notes whether the node is stuck, which its idle replicas would not show. A stall that half of the nodes share does not count,
    /// because it would take them all out of service.
    pub fn handle_member(&mut self, member: &Member) {
        self.is_stuck = member.control().is_stuck_in_working_cluster();
    }

    /// Takes a look at what the nodes that are up report about this node.
    pub fn handle_reports(
        &mut self,
        now: Monotonic,
        member: &Member,
        is_up: impl Fn(NodeNumber) -> bool,
    ) -> PeerReports {
        let (me, map) = (member.number(), member.map());
        let warning = map.name_of(me).map(|id| Warning::lagging(id.as_str()).text);
        let up = map.members().map(|node| node.number).filter(|node| is_up(*node));
        let mut statuses = up.filter_map(|node| member.peer_status(node));
        let is_named = warning.is_some_and(|it| statuses.any(|of| of.warnings.contains(&it)));
        let reported = member.gossiper.reported(now, map, &is_up);
        let unknown = (0..).map(ShardId).zip(map.shards()).filter(|(shard, placement)| {
            placement.replicas().len() > 1
                && placement.voters().any(|voter| voter.id.node() == me)
                && !reported.covers(*shard)
        });
        let unknown = Vec::from_iter(unknown.map(|(shard, _)| GroupId::of_shard(shard)));
        self.judge_reports(now, is_named, &unknown)
    }

    /// `is_named`: a leader says that this node lags. No report covers the `unknown` groups.
    fn judge_reports(
        &mut self,
        now: Monotonic,
        is_named: bool,
        unknown: &[GroupId],
    ) -> PeerReports {
        if is_named {
            self.confirmed = None;
            return PeerReports::Lagging;
        }
        let stays = |group: &GroupId| {
            let mut looks = self.looks.values().filter_map(|looks| looks.get(group));
            self.confirmed.is_some() && looks.all(|look| look.due.is_none())
        };
        if unknown.iter().all(stays) {
            self.confirmed = Some(now);
        }
        match self.confirmed.is_some_and(|at| now.since(at) < CONFIRMED_FOR) {
            true => PeerReports::Current,
            false => PeerReports::Unknown,
        }
    }

    /// Decides. Only voters count. The only replica of a shard has nothing to catch up with.
    #[must_use]
    pub fn check(&self, me: NodeNumber, map: &ClusterMap, peer_reports: PeerReports) -> ReadyCheck {
        let shards = (0..).map(|shard| GroupId::of_shard(ShardId(shard))).zip(map.shards());
        let (mut all, mut behind) = (0, 0);
        for (group, placement) in shards.chain([(GroupId::CATALOG, map.catalog())]) {
            if let Some(own) = placement.voters().find(|voter| voter.id.node() == me) {
                let is_current = !own.quarantined && self.is_current(group);
                all += 1;
                behind += usize::from(!is_current && placement.replicas().len() > 1);
            }
        }
        let lacking = if map.member(me).is_none_or(|member| member.is_joining) {
            Some("the node has not received its share of the data yet".to_owned())
        } else if self.is_stuck {
            Some("the node is stuck, so its replicas are no working copies".to_owned())
        } else if behind > 0 {
            Some(format!(
                "{behind} of {all} replicas are behind, damaged, or have not heard a leader"
            ))
        } else {
            match peer_reports {
                PeerReports::Current => None,
                PeerReports::Unknown => Some("waits for the status of other nodes".to_owned()),
                PeerReports::Lagging => Some("replicas wait for snapshots".to_owned()),
            }
        };
        let ok = lacking.is_none();
        let detail = lacking.unwrap_or_else(|| "the replicas are up to date".to_owned());
        ReadyCheck { name: "caught_up", ok, detail }
    }

    fn is_current(&self, group: GroupId) -> bool {
        self.looks.values().any(|looks| looks.get(&group).is_some_and(|look| look.is_current))
    }
}

#[cfg(test)]
mod tests {
    use ringfort_raft::{Configuration, Counters, Role};
    use ringfort_types::{ReplicaId, Term};

    use super::*;

    fn follower(has: u64, announced: u64) -> Status {
        Status {
            role: Role::Follower,
            term: Term(1),
            vote: None,
            leader: Some(ReplicaId(1)),
            commit: Index(has),
            announced: Index(announced),
            last: Index(has),
            durable: Index(has),
            applied: Index(has),
            quiesced: false,
            lost: false,
            staged: None,
            configuration: Configuration::default(),
            peers: Vec::new(),
            counters: Counters::default(),
        }
    }

    fn is_current_after(looks: &[Status]) -> bool {
        let mut catch_up = CatchUp::default();
        for status in looks {
            catch_up.handle_groups(0, [(GroupId::CATALOG, status)].into_iter());
        }
        catch_up.is_current(GroupId::CATALOG)
    }

    #[test]
    fn the_silence_of_a_new_leader_confirms_nothing() {
        use PeerReports::{Current, Lagging, Unknown};
        let mut catch_up = CatchUp::default();
        let mut look = |seconds: u64, has_leader: bool, is_named, is_covered: bool| {
            let status = Status { leader: has_leader.then_some(ReplicaId(1)), ..follower(9, 9) };
            catch_up.handle_groups(0, [(GroupId(1), &status)].into_iter());
            let unknown = Vec::from_iter((!is_covered).then_some(GroupId(1)));
            catch_up.judge_reports(Monotonic(seconds * 1_000_000_000), is_named, &unknown)
        };
        assert_eq!(look(0, true, false, false), Unknown, "after the start");
        assert_eq!(look(1, true, false, true), Current);
        assert_eq!(look(60, false, false, false), Current, "a group without a leader");
        assert_eq!([61, 65].map(|now| look(now, true, false, false)), [Current, Unknown]);
        assert_eq!(look(66, true, false, true), Current);
        assert_eq!(look(67, true, true, true), Lagging);
        assert_eq!(
            [false, true].map(|has_leader| look(68, has_leader, false, false)),
            [Unknown; 2]
        );
    }

    #[test]
    fn a_replica_is_current_once_it_has_what_was_committed_one_look_ago() {
        assert!(!is_current_after(&[follower(5, 0)]), "no append may have arrived yet");
        assert!(is_current_after(&[follower(5, 0), follower(5, 0)]), "an idle group");
        assert!(!is_current_after(&[follower(5, 0), follower(400, 950)]));
        assert!(!is_current_after(&[follower(5, 900), follower(400, 950)]));
        assert!(is_current_after(&[follower(400, 950), follower(990, 1000)]), "a busy group");
        let alone = Status { leader: None, ..follower(9, 9) };
        assert!(!is_current_after(&[alone.clone(), alone.clone(), follower(9, 9)]));
        assert!(is_current_after(&[follower(9, 9), follower(9, 9), alone, follower(9, 9)]));
        for last in [
            Status { durable: Index(8), ..follower(9, 9) },
            Status { staged: Some(0), ..follower(9, 9) },
            Status { lost: true, ..follower(9, 9) },
        ] {
            assert!(!is_current_after(&[follower(9, 9), last.clone()]), "{last:?}");
        }
    }
}
