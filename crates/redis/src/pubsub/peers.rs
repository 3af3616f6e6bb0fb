//! One node's part in the protocol: its reports and its lease, its copies and its questions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_request::redis::{
    LeaseGrant, SubscriberNote, SubscriberReceipt, SubscriberReport, Subscription,
};
use ringfort_types::{Monotonic, NodeNumber};

use super::copy::Copy;
use super::counts::Counts;
use super::journal::{CopyPosition, Journal};
use crate::connection::PATIENCE;

/// How long a node keeps its subscribers without contact to a majority. `PUBSUB` waits as long for a node that has fallen silent.
pub const LEASE: Duration = Duration::from_secs(10);
/// Other nodes regard a lease as longer by this time, because clocks drift.
const DRIFT: Duration = Duration::from_millis(500);
/// A grant of this age is no longer mentioned.
const GRANT_AGE_MAX: Duration = Duration::from_secs(20);
/// A lease is renewed at this interval. Without a lease, and for an open question, a note is repeated sooner.
const RENEWAL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(100);
/// Changes wait this long after the previous report, so that a busy node sends few reports.
const PAUSE: Duration = Duration::from_millis(2);
/// The answers to older questions prove nothing about leases.
const QUESTIONS_MAX: usize = 1024;

/// What this node has sent to another node, and what it has heard from that node.
#[derive(Debug, Default)]
struct Peer {
    position: CopyPosition,
    /// When the last report was sent, and its number until its receipt arrives.
    reported: Option<Monotonic>,
    awaited: Option<u64>,
    is_report_due: bool,
    /// The other node's question, until a complete report has answered it.
    question: u64,
    /// The beginning of the latest lease that the other node has granted.
    lease: Option<Monotonic>,
    copy: Copy,
    heard: Monotonic,
    /// The latest time at which this node may have granted a lease to the other node. `None`: that node has given the lease up.
    granted: Option<Monotonic>,
    /// The same for other processes of that node. A late report of one process cannot give up the lease of another process.
    granted_to_others: Option<Monotonic>,
    /// The last question of this node that is settled for the other node.
    settled: u64,
}

#[derive(Debug)]
struct Question {
    id: u64,
    sent: Monotonic,
    /// For each silent node, the nodes that have granted it no lease which could have lasted until `sent`.
    witnesses: BTreeMap<NodeNumber, BTreeSet<NodeNumber>>,
}

/// The subscriptions of this node and of all others.
#[derive(Debug)]
pub struct Peers {
    me: NodeNumber,
    boot: u64,
    started: Monotonic,
    journal: Journal,
    others: BTreeMap<NodeNumber, Peer>,
    /// The nodes that grant leases: the voters of the catalog. A majority of all members can be lost while the cluster still works.
    voters: BTreeSet<NodeNumber>,
    serial: u64,
    /// Since when the node asks for a lease, and until when it does so even without subscribers.
    leasing_since: Option<Monotonic>,
    leasing_until: Monotonic,
    /// After a change of the voters, the subscribers stay until this time without a lease from the new voters.
    grace_until: Monotonic,
    has_lapsed: bool,
    /// The ids of the first question of this process, of the last question that was sent, and of the last one that is needed.
    first_question: u64,
    last_question: u64,
    needed_question: u64,
    asks_until: Monotonic,
    questions: VecDeque<Question>,
    notes: Vec<(NodeNumber, SubscriberNote)>,
    /// The size of a report. Only tests change it.
    pub report_bytes: usize,
}

/// For connections.
impl Peers {
    /// `boot` must be random.
    #[must_use]
    pub fn new(me: NodeNumber, boot: u64, now: Monotonic) -> Self {
        // A later process must not take the answers for an earlier one.
        let question = (boot >> 1) + 1;
        Self {
            me,
            boot,
            started: now,
            journal: Journal::default(),
            others: BTreeMap::new(),
            voters: BTreeSet::new(),
            serial: 0,
            leasing_since: None,
            leasing_until: now,
            grace_until: now,
            has_lapsed: false,
            first_question: question,
            last_question: question,
            needed_question: 0,
            asks_until: now,
            questions: VecDeque::new(),
            notes: Vec::new(),
            report_bytes: 128 << 10,
        }
    }

    /// Asks for the lease that a new subscription needs. Returns whether the node has that lease.
    pub fn request_lease(&mut self, now: Monotonic) -> bool {
        self.check_lease(now);
        self.leasing_until = now + LEASE;
        self.has_lease(now)
    }

    /// Changes the number of this node's connections that have a subscription.
    pub fn add(&mut self, subscription: Subscription, change: i64) {
        self.journal.add(subscription, change);
    }

    /// The subscriptions of this node.
    #[must_use]
    pub fn own(&self) -> &Counts {
        &self.journal.counts
    }

    /// The subscriptions of each node, as far as they are known.
    pub fn all(&self) -> impl Iterator<Item = &Counts> {
        self.others.values().map(|peer| &peer.copy.counts).chain([self.own()])
    }

    /// Has the next poll ask all nodes. Returns the id of the question, which is repeated for [`PATIENCE`].
    pub fn ask(&mut self, now: Monotonic) -> u64 {
        (self.needed_question, self.asks_until) = (self.last_question + 1, now + PATIENCE);
        self.needed_question
    }

    /// The nodes for which a question is not settled yet.
    pub fn unsettled(&self, question: u64) -> impl Iterator<Item = NodeNumber> {
        let open = self.others.iter().filter(move |(_, peer)| peer.settled < question);
        open.map(|(node, _)| *node)
    }
}

/// For the host's task.
impl Peers {
    /// Sets the members of the cluster, and the voters among them. The node has no lease before the first call.
    pub fn set_members(
        &mut self,
        now: Monotonic,
        members: &BTreeSet<NodeNumber>,
        voters: BTreeSet<NodeNumber>,
    ) {
        self.check_lease(now);
        self.others.retain(|node, _| members.contains(node));
        // New voters count for the majority before they have granted anything.
        let had_lease = self.has_lease(now) && !self.own().is_empty();
        let lease_end = self.lease_end().unwrap_or(now + LEASE);
        for node in members.iter().filter(|node| **node != self.me) {
            // An earlier process of this node may have granted a lease.
            self.others
                .entry(*node)
                .or_insert_with(|| Peer { granted: Some(self.started), ..Peer::default() });
        }
        if !self.voters.is_empty() && self.voters != voters {
            // The leases of the earlier voters still run, so this node is no witness until those leases have ended.
            self.others.values_mut().for_each(|peer| peer.granted = Some(now));
        }
        self.voters = voters;
        if had_lease {
            self.grace_until = lease_end;
        }
    }

    /// The node stops, so it gives up its lease as soon as it has no subscribers.
    pub fn handle_stop(&mut self) {
        self.leasing_until = self.started;
    }

    pub fn handle_note(&mut self, now: Monotonic, from: NodeNumber, note: SubscriberNote) {
        // A lease that has ended must not be renewed unnoticed.
        self.check_lease(now);
        if let Some(report) = note.report {
            self.handle_report(now, from, report);
        }
        if let Some(receipt) = note.receipt {
            self.handle_receipt(from, receipt);
        }
    }

    /// Whether the lease has ended since the last call. The host then closes all subscribers, before it accepts a new one.
    pub fn poll_lapse(&mut self, now: Monotonic) -> bool {
        self.check_lease(now);
        std::mem::take(&mut self.has_lapsed)
    }

    /// The notes to send, and when to poll again if nothing else happens.
    pub fn poll(
        &mut self,
        now: Monotonic,
    ) -> (Vec<(NodeNumber, SubscriberNote)>, Option<Monotonic>) {
        let is_leasing = !self.own().is_empty() || now < self.leasing_until;
        if is_leasing != self.leasing_since.is_some() {
            (self.leasing_since, self.grace_until) =
                (is_leasing.then_some(now), if is_leasing { self.grace_until } else { now });
            for peer in self.others.values_mut() {
                (peer.is_report_due, peer.lease) = (true, None);
            }
        }
        let mut due = Vec::from_iter(self.poll_question(now));
        if !self.own().is_empty() {
            due.extend(self.lease_end().map(|end| end.max(now + PAUSE)));
        }
        for node in Vec::from_iter(self.others.keys().copied()) {
            due.extend(self.poll_report(now, node));
            due.extend(self.others.get_mut(&node).and_then(|peer| peer.forget_if_silent(now)));
        }
        (std::mem::take(&mut self.notes), due.into_iter().min())
    }
}

/// As a node with subscribers.
impl Peers {
    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// `None`: the node needs no lease.
    fn lease_end(&self) -> Option<Monotonic> {
        let needed = self.majority() - usize::from(self.voters.contains(&self.me));
        let needed = needed.checked_sub(1)?;
        let mut leases =
            Vec::from_iter(self.voters.iter().filter_map(|node| self.others.get(node)?.lease));
        leases.sort_unstable();
        let end = leases.iter().nth_back(needed).map_or(self.started, |began| *began + LEASE);
        Some(end.max(self.grace_until))
    }

    fn has_lease(&self, now: Monotonic) -> bool {
        !self.has_lapsed && self.lease_end().is_none_or(|end| now < end)
    }

    fn check_lease(&mut self, now: Monotonic) {
        self.has_lapsed |= !self.own().is_empty() && !self.has_lease(now);
    }

    fn handle_receipt(&mut self, from: NodeNumber, receipt: SubscriberReceipt) {
        let Some(peer) = self.others.get_mut(&from) else { return };
        let is_ours = receipt.boot == self.boot;
        let position = CopyPosition { version: receipt.version, began: receipt.began };
        peer.position = if is_ours { position } else { CopyPosition::default() };
        if is_ours {
            peer.awaited.take_if(|serial| *serial <= receipt.serial);
            // A lease from before this node last gave its lease up is void.
            let is_valid =
                |began: &Monotonic| self.leasing_since.is_some_and(|since| since <= *began);
            peer.lease = peer.lease.max(receipt.lease_ns.map(Monotonic).filter(is_valid));
        }
        if receipt.question > 0 {
            (peer.question, peer.is_report_due) = (receipt.question, true);
        }
    }

    /// Sends a report if one is due. Returns when the next one is due.
    fn poll_report(&mut self, now: Monotonic, to: NodeNumber) -> Option<Monotonic> {
        if self.report_time(now, self.others.get(&to)?)? <= now {
            self.send_report(now, to);
        }
        self.report_time(now, self.others.get(&to)?)
    }

    fn report_time(&self, now: Monotonic, peer: &Peer) -> Option<Monotonic> {
        let is_behind = peer.position.version != self.journal.newest || peer.question > 0;
        let pause = match peer.awaited {
            _ if peer.is_report_due => return Some(now),
            None if is_behind => PAUSE,
            _ if self.leasing_since.is_none() => return None,
            Some(_) if !self.has_lease(now) => RETRY,
            _ => RENEWAL,
        };
        Some(peer.reported.map_or(now, |reported| reported + pause))
    }

    fn send_report(&mut self, now: Monotonic, to: NodeNumber) {
        let grants = self.grants(now);
        let Some(peer) = self.others.get_mut(&to) else { return };
        // A node that does not answer gets only the request for a lease.
        let has_changes = std::mem::take(&mut peer.is_report_due) || peer.awaited.is_none();
        let mut report =
            self.journal.report(peer.position, if has_changes { self.report_bytes } else { 0 });
        self.serial += 1;
        (report.boot, report.serial) = (self.boot, self.serial);
        report.lease_ns = self.leasing_since.map(|_| now.0);
        if report.version == report.newest && peer.question > 0 {
            (report.question, report.grants) = (std::mem::take(&mut peer.question), grants);
        }
        (peer.reported, peer.awaited) = (Some(now), Some(self.serial));
        self.notes.push((to, SubscriberNote { report: Some(report), receipt: None }));
    }
}

/// As a node that counts the subscribers of others.
impl Peers {
    fn grants(&self, now: Monotonic) -> Vec<LeaseGrant> {
        let grant = |(node, peer): (&NodeNumber, &Peer)| {
            let age = Some(now.since(peer.granted.max(peer.granted_to_others)?))
                .filter(|age| *age < GRANT_AGE_MAX)?;
            Some(LeaseGrant { node: node.0.into(), age_ms: age.as_millis().try_into().ok()? })
        };
        self.others.iter().filter_map(grant).collect()
    }

    fn handle_report(&mut self, now: Monotonic, from: NodeNumber, mut report: SubscriberReport) {
        let Some(peer) = self.others.get_mut(&from).filter(|peer| !peer.copy.is_outdated(&report))
        else {
            return;
        };
        // Processes have no order, so this report may be the late one. The next report of the present process then corrects the copy.
        if ![0, report.boot].contains(&peer.copy.receipt().boot) {
            (peer.settled, peer.granted_to_others) = (0, peer.granted_to_others.max(peer.granted));
        }
        (peer.heard, peer.granted) = (now, report.lease_ns.map(|_| now));
        let is_complete = peer.copy.apply(&mut report);
        let lease_ns = report.lease_ns.filter(|_| self.voters.contains(&self.me));
        let receipt = SubscriberReceipt { lease_ns, ..peer.copy.receipt() };
        self.notes.push((from, SubscriberNote { report: None, receipt: Some(receipt) }));
        if (self.first_question..=self.last_question).contains(&report.question) {
            if is_complete {
                peer.settled = peer.settled.max(report.question);
            }
            self.handle_witness(now, from, report.question, &report.grants);
        }
    }

    /// Sends a question if one is due. Returns when it is repeated.
    fn poll_question(&mut self, now: Monotonic) -> Option<Monotonic> {
        if now >= self.asks_until || self.unsettled(self.needed_question).next().is_none() {
            self.questions.clear();
            return None;
        }
        let repeated = self.questions.back().map(|last| last.sent + RETRY);
        if self.last_question >= self.needed_question && repeated.is_some_and(|due| now < due) {
            return repeated;
        }
        self.last_question += 1;
        let question = self.last_question;
        if self.questions.len() == QUESTIONS_MAX {
            self.questions.pop_front();
        }
        self.questions.push_back(Question { id: question, sent: now, witnesses: BTreeMap::new() });
        for (node, peer) in &self.others {
            let receipt = SubscriberReceipt { question, ..peer.copy.receipt() };
            self.notes.push((*node, SubscriberNote { report: None, receipt: Some(receipt) }));
        }
        self.handle_witness(now, self.me, question, &self.grants(now));
        Some(now + RETRY)
    }

    /// Settles a question for the nodes that can have had no lease when the question was sent.
    fn handle_witness(
        &mut self,
        now: Monotonic,
        witness: NodeNumber,
        id: u64,
        grants: &[LeaseGrant],
    ) {
        if !self.voters.contains(&witness) {
            return;
        }
        // So many witnesses leave too few voters for a lease.
        let enough = self.voters.len() + 1 - self.majority();
        let Some(question) = self.questions.iter_mut().rfind(|question| question.id == id) else {
            return;
        };
        // The witness has measured its ages at some time between the question and now.
        let age_min = LEASE + DRIFT + now.since(question.sent);
        for (node, peer) in
            self.others.iter_mut().filter(|(node, peer)| **node != witness && peer.settled < id)
        {
            let grant = grants.iter().find(|grant| grant.node == u32::from(node.0));
            if grant.map_or(GRANT_AGE_MAX, |grant| Duration::from_millis(grant.age_ms)) >= age_min {
                let witnesses = question.witnesses.entry(*node).or_default();
                witnesses.insert(witness);
                if witnesses.len() >= enough {
                    // A report that has arrived since the question may have new subscribers.
                    if peer.heard < question.sent && !peer.copy.counts.is_empty() {
                        peer.copy.clear();
                    }
                    peer.settled = id;
                }
            }
        }
    }
}

impl Peer {
    /// Stops counting the subscribers of a node that no longer reports. Returns when that would happen.
    fn forget_if_silent(&mut self, now: Monotonic) -> Option<Monotonic> {
        let end = (!self.copy.counts.is_empty()).then_some(self.heard + LEASE + DRIFT)?;
        if end <= now {
            self.copy.clear();
            // The node may have a lease from other nodes.
            self.settled = 0;
        }
        Some(end.max(now + PAUSE))
    }
}
