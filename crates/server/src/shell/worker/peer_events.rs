//! Events of the connections to other nodes, for the worker on whose thread they happen: frames, links that go up and down,
//! questions of nodes that form the cluster.

use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use ringfort_cluster::DialOutcome;
use ringfort_node::lineage::{Cause, ForeignCall, StoredRefusal, has_always_been_alone};
use ringfort_node::{Connection, Input, MemberInput};
use ringfort_proto::peer::Refused;
use ringfort_types::NodeNumber;

use crate::fatal;
use crate::services::cluster::inquiries;
use crate::services::handles::Workers;
use crate::services::redis::commands::other_nodes;
use crate::services::redis::pubsub::notes;
use crate::shell::cluster::formation::FormationHost;
use crate::shell::cluster::{introductions, removed};
use crate::shell::directory::lineage_files::unix_ms;
use crate::shell::peers::{Channel, Hello, Loss, PeerHost, Received};
use crate::shell::worker::backend::NodeBackend;
use crate::shell::worker::host::{Host, WorkerInput};

/// The worker as its links see it.
pub(crate) struct PeerEvents {
    host: Weak<Host>,
    /// Answers nodes that come late to the formation; on the first worker's thread.
    formation: Option<Rc<FormationHost>>,
}

impl PeerEvents {
    pub(crate) fn new(host: &Rc<Host>, formation: Option<Rc<FormationHost>>) -> Self {
        Self { host: Rc::downgrade(host), formation }
    }

    fn with_host(&self, used: impl FnOnce(&Host)) {
        // A link may end after its worker.
        if let Some(host) = self.host.upgrade() {
            used(&host);
        }
    }
}

impl PeerHost for PeerEvents {
    fn admit(&self, hello: &Hello) -> Result<(), Refused> {
        // Where the worker has ended, whatever a connection brings is dropped.
        let Some(host) = self.host.upgrade() else { return Ok(()) };
        let directory = host.peers.directory();
        let admitted = directory.admit(hello);
        if admitted.is_err() {
            handle_stranger(&host, hello);
        } else if hello.is_refused && directory.is_start_of(hello.number, hello) {
            let ledger = &host.shared.refusals.ledger;
            ledger.with(|ledger| ledger.handle_refused_copy(hello.incarnation, unix_ms()));
            tracing::warn!(node = %hello.node_id, "a copy of this node's data directory was refused, and ends");
        }
        admitted.map_err(|refused| removed::explain_refusal(&host.shared.map(), hello, refused))
    }

    fn handle_frame(&self, received: Received) {
        let Received { from, channel, mut frame, permit } = received;
        tracing::trace!(node = %from, channel = channel.as_str(), "a frame");
        self.with_host(|host| {
            if !frame.subscriber_note.is_empty() {
                let note = std::mem::take(&mut frame.subscriber_note);
                notes::receive(&host.shared.redis.broker, from, note);
            }
            let workers = u16::try_from(host.shared.workers.len()).unwrap_or(u16::MAX);
            let permit = Arc::new(permit);
            // Only this channel has large appends; on the others, frames without appends would wait for the disk.
            let until_durable = channel == Channel::Snapshots;
            frame.divide(workers, |worker, frame| {
                let (worker, input) =
                    (usize::from(worker), Input::Frame { from, frame: Box::new(frame) });
                let permit = Arc::clone(&permit);
                if worker == host.number {
                    host.handle(input);
                    if until_durable {
                        host.unsynced.borrow_mut().hold(permit);
                    }
                } else {
                    let input = WorkerInput::Frame { input, permit, until_durable };
                    host.shared.workers[worker].push(input);
                }
            });
        });
    }

    fn handle_accepted(&self, node: NodeNumber) {
        self.with_host(|host| {
            // The first worker's thread accepts for all.
            for number in 1..host.shared.workers.len() {
                host.send_call(number, move |host| {
                    if let Some(links) = host.peers.links() {
                        links.nudge(node);
                    }
                });
            }
        });
    }

    fn handle_up(&self, node: NodeNumber, channel: Channel) {
        tracing::debug!(%node, channel = channel.as_str(), "connected");
        self.with_host(|host| {
            if channel == Channel::Consensus {
                host.peers.set_up(node, true);
            }
            if matches!(channel, Channel::Consensus | Channel::Requests) {
                host.handle(Input::Connection(node, Connection::Up));
            }
        });
    }

    fn handle_down(&self, node: NodeNumber, channel: Channel, loss: Loss) {
        tracing::debug!(%node, channel = channel.as_str(), "connection lost");
        self.with_host(|host| {
            let was_up = channel == Channel::Consensus && host.peers.set_up(node, false);
            let fate = host.peers.fate_of_requests(node, channel, loss, was_up);
            let requests = fate.map(|loss| match loss {
                Loss::NotSent => Connection::RequestsUnreached,
                Loss::InDoubt => Connection::RequestsDown,
            });
            let others = match channel {
                Channel::Consensus => Some(Connection::ConsensusDown),
                Channel::Snapshots => Some(Connection::SnapshotsDown),
                Channel::Requests | Channel::Formation | Channel::Relay(_) | Channel::Tunnel => {
                    None
                }
            };
            for change in [requests, others].into_iter().flatten() {
                host.handle(Input::Connection(node, change));
            }
        });
    }

    fn handle_duplicate(&self, refused: &Refused) {
        self.with_host(|host| {
            let Some(links) = host.peers.links() else { return };
            let evidence = format!("{}: {}", refused.code, refused.reason);
            let refusal = StoredRefusal { cause: Cause::Copy, evidence, member: None };
            let Some(explanation) = host.shared.refusals.refuse(&refusal) else { return };
            let announced = links.announce_refusal();
            tokio::task::spawn_local(async move {
                announced.await;
                fatal::refused(&explanation)
            });
        });
    }

    fn handle_dialled(&self, node: NodeNumber, outcome: DialOutcome) {
        self.with_host(|host| {
            host.peers.handle_dialled(node, outcome);
            host.handle(Input::Member(MemberInput::Dialled(node, outcome)));
        });
    }

    fn handle_relay_full(&self, from: NodeNumber, to: NodeNumber) {
        self.with_host(|host| host.handle(Input::Member(MemberInput::RelayFull(from, to))));
    }

    fn handle_removed(&self) {
        self.with_host(|host| removed::handle_removal(&host.shared));
    }

    fn answer(
        &self,
        from: &Hello,
        question: Bytes,
    ) -> Pin<Box<dyn Future<Output = Option<Bytes>>>> {
        if let Some(host) = self.host.upgrade() {
            if introductions::receive(&host, from, question.clone()) {
                return Box::pin(std::future::ready(None));
            }
            let is_member = host.peers.directory().is_start_of(from.number, from);
            if is_member && let Some(inquiry) = inquiries::question(question.clone()) {
                let backend = NodeBackend::new(Rc::clone(&host));
                return Box::pin(async move {
                    Some(inquiries::answer(backend.answer(&host, inquiry).await))
                });
            }
            if is_member && let Some(question) = other_nodes::question(question.clone()) {
                return Box::pin(async move { other_nodes::answer(&*host, question).await });
            }
        }
        let monitor = self.formation.as_ref().and_then(|formation| formation.recovery_monitor());
        if let Some(answer) = monitor.and_then(|monitor| monitor.answer(from, question.clone())) {
            return Box::pin(std::future::ready(Some(answer)));
        }
        let (formation, from) = (self.formation.clone(), from.clone());
        Box::pin(async move { formation?.answer(&from, question).await })
    }
}

/// Handles the hello of a node that is not admitted. It may prove that this node's own directory is the wrong one.
fn handle_stranger(host: &Host, hello: &Hello) {
    let (own, refusals, from) = (&host.shared.info, &host.shared.refusals, &hello.node_id);
    let other = hello.cluster.filter(|cluster| *cluster != own.cluster_id);
    let refusal = match (other, &hello.to_id) {
        (Some(cluster), Some(expected)) => {
            let evidence = format!(
                "node {from} of another cluster, {cluster}, expects its member {expected} at this address"
            );
            let call = ForeignCall { cluster, caller: hello.number, expected: expected.clone() };
            if !is_lone_founder(host) || !refusals.yields_to(&call) {
                return refusals.handle_contact(&evidence, &call);
            }
            let member = Some(call.expected).filter(|member| *member != own.node_id);
            StoredRefusal { cause: Cause::SecondCluster(cluster), evidence, member }
        }
        (None, _) if is_unknown_to_only_leader(host, hello) => {
            let evidence = format!(
                "it does not know node {from} of its cluster, so it is from before the cluster grew"
            );
            StoredRefusal { cause: Cause::Copy, evidence, member: None }
        }
        _ => return,
    };
    if let Some(explanation) = refusals.refuse(&refusal) {
        fatal::refused(&explanation);
    }
}

/// Whether this node has founded its cluster alone, and never had another member.
fn is_lone_founder(host: &Host) -> bool {
    // Only a leader knows that its catalog is complete.
    host.with_driver(|driver| {
        let leader = driver.member().filter(|member| member.leads_catalog());
        leader.is_some_and(|member| has_always_been_alone(member.catalog()))
    })
}

/// Whether a node belongs to this cluster although this one does not know it, and alone decides who belongs to it. Then this data
/// directory is a copy from before the cluster grew: its replicas would serve old data beside the real ones.
fn is_unknown_to_only_leader(host: &Host, hello: &Hello) -> bool {
    let own = &host.shared.info;
    // Only a leader knows that its catalog is complete: after a start, the map may lack the latest nodes for a moment.
    let map = host.with_driver(|driver| {
        driver
            .member()
            .filter(|member| member.leads_catalog())
            .map(|member| Arc::clone(member.map()))
    });
    let Some(map) = map else { return false };
    let mut voters = map.catalog().voters();
    let decides_alone = voters.next().is_some_and(|voter| voter.id.node() == own.number);
    hello.channel != Channel::Formation
        && hello.cluster == Some(own.cluster_id)
        && hello.recovery == host.peers.directory().own.recovery
        && decides_alone
        && voters.next().is_none()
        && map.name_of(hello.number).is_none()
}

/// Reports the nodes that were discovered while their cluster was formed, for the node's part in the catalog.
pub(crate) fn report_discovered(host: &Host, formation: &FormationHost) {
    for (name, (addresses, boot)) in formation.take_met() {
        host.handle(Input::Member(MemberInput::Discovered(name, boot, addresses)));
    }
}
