//! Waits for the catalog and for other nodes, so that what was confirmed to a client reads back, and a revocation is in force.
//!
//! Each wait is a condition on the node's [`Member`], which is tested after every turn of the first worker. It ends when the condition
//! holds, or at its deadline with what is known then.

use std::mem::discriminant;
use std::time::Duration;

use ringfort_request::{Cause, Code, Principal, Refusal};
use ringfort_types::{
    Epoch, FeatureLevel, Monotonic, NodeId, NodeNumber, SessionId, Version, join_names,
};

use super::levels::{LevelReport, LevelState, NO_LEVEL, level_deadline};
use crate::member::Member;

/// A node that has not gossiped for this long cannot be reached. Nodes gossip every second.
const SILENT_AFTER: Duration = Duration::from_millis(2500);
/// How often other nodes are asked whether they have a change.
const ASK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest wait for other nodes to show a change. One that takes longer has probably just failed.
const OTHERS_MAX: Duration = Duration::from_secs(1);
/// Further waits of a kind end with their first test, as at their deadline. A flood of sessions therefore cuts no revocation short.
const WAITS_MAX: usize = 4096;

/// What to wait for.
#[derive(Clone, Debug)]
pub enum Wait {
    /// This node's copy of the catalog has every change that was made before.
    Confirmed,
    /// Like [`Wait::Confirmed`], but the other running nodes must show the changes too. A router may pass the next request to any node.
    Visible,
    /// The feature level allows accounts.
    AccountsLevel,
    /// Every other node gives a sign of life, as it must before authentication is turned on.
    AllNodes,
    /// This node has a newer record of the accounts than this one.
    AccountsAfter(Version),
    /// Every reachable node has announced this epoch, and so enforces its accounts. Ends with [`Waited::Enforced`].
    Enforced(Epoch),
    /// The feature level allows sessions. Ends with [`Waited::Session`]. Nothing is stored until the session's first write.
    Session {
        /// The user who opens the session.
        principal: Principal,
        /// A random number from which the session's id is made.
        random: u64,
    },
}

/// The result of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waited {
    /// The condition holds.
    Done,
    /// Which members enforce an epoch.
    Enforced {
        /// The members that have announced the epoch.
        enforced: Vec<NodeId>,
        /// The members that have not announced the epoch.
        unreachable: Vec<NodeId>,
    },
    Session(SessionId),
}

/// Identifies a wait within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitId(u64);

/// How a wait ends.
pub type WaitResult = Result<Waited, Refusal>;

/// The waits of a node.
#[derive(Debug)]
pub(super) struct Waits {
    me: NodeNumber,
    started: Monotonic,
    last: u64,
    open: Vec<Open>,
}

#[derive(Debug)]
struct Open {
    id: WaitId,
    wait: Wait,
    since: Monotonic,
    deadline: Monotonic,
    /// The second step of [`Wait::Visible`]: the epoch that other nodes have to show, and when they are asked next.
    asking: Option<(Epoch, Monotonic)>,
}

/// The result of a wait if it ended now, and whether waiting longer is of no use.
type Tested = (WaitResult, bool);

impl Waits {
    /// The waits of a node that has `started` at this time.
    pub(super) fn new(me: NodeNumber, started: Monotonic) -> Self {
        Self { me, started, last: 0, open: Vec::new() }
    }

    pub(super) fn begin(
        &mut self,
        now: Monotonic,
        member: &mut Member,
        wait: Wait,
        deadline: Monotonic,
    ) -> WaitId {
        let deadline = match wait {
            _ if self.is_full_for(&wait) => now,
            Wait::AllNodes => deadline.min(now + 2 * SILENT_AFTER),
            Wait::Session { .. } => level_deadline(now, deadline),
            _ => deadline,
        };
        if matches!(wait, Wait::Confirmed | Wait::Visible) {
            member.confirm(now, deadline);
        }
        self.last += 1;
        let id = WaitId(self.last);
        self.open.push(Open { id, wait, since: now, deadline, asking: None });
        id
    }

    fn is_full_for(&self, wait: &Wait) -> bool {
        let same = self.open.iter().filter(|open| discriminant(&open.wait) == discriminant(wait));
        self.open.len() >= WAITS_MAX && same.count() >= WAITS_MAX
    }

    /// When a wait needs a turn although nothing happens.
    pub(super) fn due(&self) -> Option<Monotonic> {
        self.open.iter().map(|open| open.asking.map_or(open.deadline, |(_, due)| due)).min()
    }

    /// Tests all waits, and passes on those that end.
    pub(super) fn poll(
        &mut self,
        now: Monotonic,
        member: &mut Member,
        mut end: impl FnMut(WaitId, WaitResult),
    ) {
        let (me, started) = (self.me, self.started);
        self.open.retain_mut(|open| {
            let mut tested = Knowledge { now, me, started, member }.test(open);
            if matches!(open.wait, Wait::Visible) && tested.0.is_ok() {
                tested.1 = open.is_shown(now, member);
            }
            let (result, is_final) = tested;
            let ends = is_final || now >= open.deadline;
            if ends {
                end(open.id, result);
            }
            !ends
        });
    }

    /// Whether the cluster has the feature levels that writes need.
    pub(super) fn level_report(&self, now: Monotonic, member: &Member) -> LevelReport {
        let knowledge = Knowledge { now, me: self.me, started: self.started, member };
        let levels = super::levels::GATED.map(|level| knowledge.level_state(level));
        LevelReport { levels: levels.map(|(state, lacking)| (state, lacking.unwrap_or_default())) }
    }
}

impl Open {
    /// Whether the other nodes are known to show the epoch that this node had at the first call. Asks those that lag.
    fn is_shown(&mut self, now: Monotonic, member: &mut Member) -> bool {
        let (epoch, due) = self.asking.get_or_insert_with(|| {
            self.deadline = self.deadline.min(now + OTHERS_MAX);
            (member.catalog().epoch(), now)
        });
        if now < *due {
            return false;
        }
        *due = now + ASK_INTERVAL;
        !member.ask_lagging_nodes(now, *epoch)
    }
}

/// What a node knows at one time.
struct Knowledge<'a> {
    now: Monotonic,
    me: NodeNumber,
    started: Monotonic,
    member: &'a Member,
}

impl Knowledge<'_> {
    fn test(&self, open: &Open) -> Tested {
        let holds = match &open.wait {
            Wait::Confirmed | Wait::Visible => {
                (self.member.confirmed() >= Some(open.since)).then_some(()).ok_or_else(no_leader)
            }
            Wait::AccountsLevel => self.accounts_level(),
            Wait::AllNodes => self.all_nodes(open.since),
            Wait::AccountsAfter(replaced) => self.accounts_after(*replaced),
            Wait::Enforced(epoch) => return self.enforced(*epoch),
            Wait::Session { principal, random } => return self.session(principal, *random),
        };
        let is_final = holds.is_ok();
        (holds.map(|()| Waited::Done), is_final)
    }

    fn accounts_level(&self) -> Result<(), Refusal> {
        if self.member.map().settings().feature_level >= FeatureLevel::ACCOUNTS {
            return Ok(());
        }
        let others = self.others(|node| !self.supports(node, FeatureLevel::ACCOUNTS));
        let others = others.ok_or_else(no_leader)?;
        let detail = format!("{}: start or upgrade {others}", Cause::NeedsUpgrade);
        Err(Refusal::not_applied(Code::Conflict, detail).with_cause(Cause::NeedsUpgrade))
    }

    fn all_nodes(&self, since: Monotonic) -> Result<(), Refusal> {
        let Some(silent) = self.others(|node| self.member.heard(node) <= Some(since)) else {
            return Ok(());
        };
        let detail = format!(
            "all nodes must run when authentication is turned on: start or remove {silent}"
        );
        Err(Refusal::not_applied(Code::Conflict, detail))
    }

    fn accounts_after(&self, replaced: Version) -> Result<(), Refusal> {
        if self.member.catalog().accounts().is_some_and(|(version, _)| version > replaced) {
            return Ok(());
        }
        let detail = "the change is stored, but it is not known which nodes enforce it: repeat it";
        Err(Refusal::unknown(Code::Unavailable, detail))
    }

    /// The result is final unless a node that lacks the epoch will probably announce it soon.
    fn enforced(&self, epoch: Epoch) -> Tested {
        let (mut enforced, mut unreachable, mut is_final) = (Vec::new(), Vec::new(), true);
        for node in self.member.map().members() {
            let (id, status) = (node.info.name.id.clone(), self.member.peer_status(node.number));
            if node.number == self.me || status.is_some_and(|status| status.epoch >= epoch) {
                enforced.push(id);
            } else {
                is_final &= !self.is_recent(self.member.heard(node.number).unwrap_or(self.started));
                unreachable.push(id);
            }
        }
        (Ok(Waited::Enforced { enforced, unreachable }), is_final)
    }

    fn session(&self, principal: &Principal, random: u64) -> Tested {
        let (level, _) = self.level_state(FeatureLevel::SESSIONS);
        let cluster = self.member.map().cluster_id();
        let result = match level {
            LevelState::Reached => {
                Ok(Waited::Session(SessionId::issue(random, cluster, principal)))
            }
            _ => Err(Refusal::not_applied(Code::Conflict, NO_LEVEL)),
        };
        (result, level != LevelState::Expected)
    }

    /// Whether the cluster has a level, and the nodes that must be started or upgraded for it.
    fn level_state(&self, level: FeatureLevel) -> (LevelState, Option<String>) {
        if self.member.map().settings().feature_level >= level {
            return (LevelState::Reached, None);
        }
        let prevents = |node| match self.member.peer_status(node) {
            Some(_) => !self.supports(node, level),
            None => !self.is_recent(self.started),
        };
        if self.others(prevents).is_none() && self.member.permitted_level() >= level {
            return (LevelState::Expected, None);
        }
        let only_holds = |node| {
            let status = self.member.peer_status(node);
            self.supports(node, FeatureLevel::FIRST)
                && status.is_some_and(|it| it.withheld >= Some(level))
        };
        (LevelState::Prevented, self.others(|node| prevents(node) && !only_holds(node)))
    }

    /// Whether another node can be reached, and has announced this level.
    fn supports(&self, node: NodeNumber, level: FeatureLevel) -> bool {
        self.member.heard(node).is_some_and(|heard| self.is_recent(heard))
            && self.member.peer_status(node).is_some_and(|status| status.level >= level)
    }

    /// Whether a node that was last heard from at this time can be reached.
    fn is_recent(&self, heard: Monotonic) -> bool {
        self.now.since(heard) < SILENT_AFTER
    }

    /// The names of the other members that match, as text. `None` if none does.
    fn others(&self, matches: impl Fn(NodeNumber) -> bool) -> Option<String> {
        let members = self.member.map().members();
        let others = members.filter(|node| node.number != self.me && matches(node.number));
        let names: Vec<_> = others.map(|node| node.info.name.id.as_str()).collect();
        (!names.is_empty()).then(|| join_names(&names, "and"))
    }
}

fn no_leader() -> Refusal {
    let detail = "the leader of the catalog did not answer in time: a majority of the nodes that hold the catalog must run";
    Refusal::not_applied(Code::Unavailable, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_sessions_leaves_room_for_a_revocation() {
        let session = Wait::Session { principal: Principal::default(), random: 0 };
        let (now, deadline) = (Monotonic(0), Monotonic(1));
        let mut waits = Waits::new(NodeNumber(0), now);
        while !waits.is_full_for(&session) {
            waits.open.push(Open {
                id: WaitId(0),
                wait: session.clone(),
                since: now,
                deadline,
                asking: None,
            });
        }
        assert_eq!(waits.open.len(), WAITS_MAX);
        assert!(!waits.is_full_for(&Wait::Enforced(Epoch(1))));
    }
}
