//! Waits for the catalog and for other nodes, so that what was confirmed to a client reads back, and a revocation is in force.
//!
//! Each wait is a condition on the node's [`Member`], which is tested after every turn of the first worker. It ends when the condition
//! holds, or at its deadline with what is known then.

use std::mem::discriminant;
use std::time::Duration;

use ringfort_request::{Code, Refusal};
use ringfort_types::{Epoch, FeatureLevel, Monotonic, NodeId, NodeNumber, Version, join_names};

use super::levels::Outlook;
use crate::member::Member;

/// A node that has not gossiped for this long cannot be reached. Nodes gossip every second.
const SILENT_AFTER: Duration = Duration::from_millis(2500);
/// How often other nodes are asked whether they have a change.
const ASK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest wait for other nodes to show a change. One that takes longer has probably just failed.
const OTHERS_MAX: Duration = Duration::from_secs(1);
/// Further waits of a kind end with their first test, as at their deadline. A flood of confirmations therefore cuts no revocation short.
const WAITS_MAX: usize = 4096;

/// What to wait for.
#[derive(Clone, Debug)]
pub enum Wait {
    /// This node's copy of the catalog has every change that was made before.
    Confirmed,
    /// Like [`Wait::Confirmed`], but the other running nodes must show the changes too. A router may pass the next request to any node.
    Visible,
    /// Every other node gives a sign of life, as it must before authentication is turned on.
    AllNodes,
    /// This node has a newer record of the accounts than this one.
    AccountsAfter(Version),
    /// Every reachable node has announced this epoch, and so enforces its accounts. Ends with [`Waited::Enforced`].
    Enforced(Epoch),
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

    pub(super) fn outlook(&self, now: Monotonic, member: &Member) -> Outlook {
        Knowledge { now, me: self.me, started: self.started, member }.outlook()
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
            Wait::AllNodes => self.all_nodes(open.since),
            Wait::AccountsAfter(replaced) => self.accounts_after(*replaced),
            Wait::Enforced(epoch) => return self.enforced(*epoch),
        };
        let is_final = holds.is_ok();
        (holds.map(|()| Waited::Done), is_final)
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

    /// Whether the cluster has the newest feature level, or will have it soon.
    fn outlook(&self) -> Outlook {
        let (map, newest) = (self.member.map(), FeatureLevel::NEWEST);
        if let Some(reason) = map.below_floor() {
            return Outlook::BelowFloor(reason);
        }
        if map.settings().feature_level >= newest {
            return Outlook::Expected;
        }
        let lacks = |node| match self.member.peer_status(node) {
            Some(status) => {
                status.withheld.unwrap_or(status.level) < newest
                    || !self.member.heard(node).is_some_and(|heard| self.is_recent(heard))
            }
            None => !self.is_recent(self.started),
        };
        let holds = |node| self.member.peer_status(node).is_some_and(|it| it.level < newest);
        match self.others(lacks) {
            Some(nodes) => Outlook::Lacking(nodes),
            None if self.member.permitted_level() < newest || self.others(holds).is_some() => {
                Outlook::Held
            }
            None => Outlook::Expected,
        }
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
    fn a_flood_of_confirmations_leaves_room_for_a_revocation() {
        let (now, deadline) = (Monotonic(0), Monotonic(1));
        let mut waits = Waits::new(NodeNumber(0), now);
        while !waits.is_full_for(&Wait::Confirmed) {
            waits.open.push(Open {
                id: WaitId(0),
                wait: Wait::Confirmed,
                since: now,
                deadline,
                asking: None,
            });
        }
        assert_eq!(waits.open.len(), WAITS_MAX);
        assert!(!waits.is_full_for(&Wait::Enforced(Epoch(1))));
    }
}
