use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::RecoveryId;
use ringfort_disk::{Disk, DiskAnswer, DiskError, DiskOperation, FileName};
use ringfort_types::{BootId, ClusterId, Incarnation, Monotonic};

use super::marks::STARTS_MAX;
use super::{Cause, LINEAGE_FILE, Ledger, LedgerOwner, StoredRefusal};
use crate::guard::NodeGuards;

const NODE: Incarnation = Incarnation(1);
const PEER: Incarnation = Incarnation(2);
const UNIX_MS: u64 = 1_800_000_000_000;

/// A directory with at most the one file.
#[derive(Clone, Default)]
struct Directory(Option<Bytes>);

impl Disk for Directory {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        let entry = |bytes: &Bytes| (FileName::new(LINEAGE_FILE), bytes.len() as u64);
        Ok(match operation {
            DiskOperation::List => DiskAnswer::Listed(self.0.iter().map(entry).collect()),
            _ => DiskAnswer::Read(self.0.clone().unwrap()),
        })
    }
}

struct Process {
    owner: LedgerOwner,
    directory: Directory,
    ledger: Ledger,
    now: Monotonic,
}

fn owner(incarnation: Incarnation, boot: u128) -> LedgerOwner {
    let (recovery, guards) = (RecoveryId::default(), NodeGuards::default());
    LedgerOwner { incarnation, recovery, boot: BootId(boot), guards }
}

impl Process {
    fn start(directory: &Directory, owner: LedgerOwner) -> Self {
        let mut directory = directory.clone();
        let (ledger, _) = Ledger::open(&mut directory, owner, UNIX_MS).unwrap();
        let mut process = Self { owner, directory, ledger, now: Monotonic::default() };
        process.pass_a_second();
        process
    }

    /// Another process on a copy of this one's directory.
    fn copy(&self, boot: u128) -> Self {
        Self::start(&self.directory, LedgerOwner { boot: BootId(boot), ..self.owner })
    }

    fn pass_a_second(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        if let Some(bytes) = self.ledger.poll_store(self.now, true) {
            self.directory = Directory(Some(bytes));
            self.ledger.handle_stored(true);
        }
    }

    fn admits(&self, other: &Self) -> bool {
        self.ledger.admits(other.owner.incarnation, other.owner.boot, other.ledger.lineage())
    }

    fn hear(&mut self, other: &Self) -> bool {
        let (LedgerOwner { incarnation, boot, .. }, ledger) = (other.owner, &other.ledger);
        self.ledger.handle_mark(incarnation, boot, ledger.lineage(), ledger.announced())
    }

    /// Writes for a second, and tells a peer.
    fn work(&mut self, peer: &mut Self) {
        self.ledger.handle_write();
        self.pass_a_second();
        assert!(peer.hear(self));
        peer.pass_a_second();
    }
}

/// A node that has worked, and its peer.
fn pair() -> (Process, Process) {
    let start = |incarnation, boot| Process::start(&Directory::default(), owner(incarnation, boot));
    let (mut node, mut peer) = (start(NODE, 10), start(PEER, 20));
    node.work(&mut peer);
    (node, peer)
}

#[test]
fn a_copy_of_a_stopped_node_is_refused_from_the_first_write_of_the_other_one() {
    let (stopped, mut peer) = pair();
    let (mut one, mut other) = (stopped.copy(11), stopped.copy(12));
    assert!(peer.hear(&other) && peer.hear(&one) && peer.admits(&other), "neither has written");
    one.ledger.handle_write();
    assert!(peer.hear(&one) && !peer.admits(&other));
    // Neither more marks than the original nor more starts help.
    for _ in 0..5 {
        other.ledger.handle_write();
        other.pass_a_second();
    }
    assert!(!peer.hear(&other) && !peer.admits(&other.copy(13)) && peer.admits(&one));
    peer.pass_a_second();
    assert!(!peer.copy(21).admits(&other), "the peer has forgotten it in a restart");
}

#[test]
fn a_copy_of_a_running_node_is_refused_once_that_has_written() {
    let (mut node, mut peer) = pair();
    let copy = node.copy(11);
    node.pass_a_second();
    assert!(peer.hear(&node) && peer.admits(&copy), "it lacks nothing");
    node.work(&mut peer);
    assert!(!peer.admits(&copy));
}

#[test]
fn a_copy_from_before_the_first_mark_is_refused() {
    let (_, peer) = pair();
    assert!(!peer.admits(&Process::start(&Directory::default(), owner(NODE, 11))));
}

#[test]
fn a_node_is_admitted_after_a_crash_or_a_failure_during_a_write_of_the_file() {
    for (has_arrived, has_failed) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut node, mut peer) = pair();
        node.ledger.handle_write();
        let bytes = node.ledger.poll_store(node.now + Duration::from_secs(1), true).unwrap();
        if has_arrived {
            node.directory = Directory(Some(bytes));
        }
        if has_failed {
            node.ledger.handle_stored(false);
        }
        assert!(peer.hear(&node) && peer.admits(&node.copy(11)));
        let again = node.ledger.poll_store(node.now + Duration::from_secs(2), true);
        assert_eq!(again.is_some(), has_failed);
    }
}

#[test]
fn a_node_is_admitted_after_more_starts_than_it_remembers() {
    let (mut node, peer) = pair();
    for boot in 0..2 * STARTS_MAX as u128 {
        node = node.copy(100 + boot);
        assert!(peer.admits(&node), "start {boot}");
    }
    let wire = ringfort_proto::peer::Lineage::from(node.ledger.lineage());
    assert_eq!(wire.marks.len(), STARTS_MAX);
    assert_eq!(&super::Lineage::from(&wire), node.ledger.lineage());
}

#[test]
fn a_hello_that_is_older_than_the_marks_of_its_process_is_admitted() {
    let (mut node, mut peer) = pair();
    let hello = node.ledger.lineage().clone();
    node.work(&mut peer);
    assert!(peer.ledger.admits(NODE, node.owner.boot, &hello));
}

#[test]
fn no_flipped_bit_of_the_file_causes_a_refusal() {
    let (node, peer) = pair();
    let whole = node.directory.0.unwrap();
    for bit in 0..whole.len() * 8 {
        let mut bytes = whole.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let started = Process::start(&Directory(Some(bytes.into())), owner(NODE, 11));
        assert!(peer.admits(&started) && peer.admits(&started.copy(12)), "bit {bit}");
    }
}

#[test]
fn a_lifted_copy_is_the_node_and_its_original_is_refused() {
    let (mut node, mut peer) = pair();
    let copy = node.copy(11);
    node.work(&mut peer);
    let lifted = Directory(Some(copy.ledger.lift(Cause::Copy, UNIX_MS)));
    let mut copy = Process::start(&lifted, owner(NODE, 12));
    copy.work(&mut peer);
    assert!(!peer.admits(&node.copy(13)));
}

#[test]
fn a_recovery_forgets_the_marks_of_others_and_a_new_incarnation_all() {
    let (mut node, mut peer) = pair();
    let backup = node.copy(11);
    node.work(&mut peer);
    let recovery = RecoveryId { number: 1, random: 7 };
    assert!(
        Process::start(&peer.directory, LedgerOwner { recovery, ..peer.owner }).admits(&backup)
    );
    let anew = Process::start(&node.directory, owner(Incarnation(3), 12));
    assert_eq!(anew.ledger.lineage().count(), 1);
}

#[test]
fn a_node_without_peers_or_without_writes_stores_nothing() {
    let mut alone = Ledger::new(owner(NODE, 10));
    alone.handle_write();
    assert_eq!(alone.poll_store(Monotonic(1), false), None);
    let (mut node, _) = pair();
    assert_eq!(node.ledger.poll_store(node.now + Duration::from_secs(9), true), None);
}

#[test]
fn the_files_keep_their_formats() {
    let (_, mut peer) = pair();
    peer.ledger.handle_refused_copy(NODE, UNIX_MS);
    let bytes = peer.ledger.lift(Cause::SecondCluster(ClusterId(7)), UNIX_MS);
    assert_eq!(String::from_utf8_lossy(&bytes), include_str!("../../fixtures/lineage-v1.json"));
    let read = Process::start(&Directory(Some(bytes)), owner(PEER, 21)).ledger;
    assert!(read.ignores(ClusterId(7)) && !read.ignores(ClusterId(8)));

    let text = include_str!("../../fixtures/refused-v1.txt");
    let refusal = StoredRefusal {
        cause: Cause::SecondCluster(ClusterId(7)),
        evidence: "why".into(),
        member: None,
    };
    assert_eq!(refusal.encode(NODE), text);
    assert_eq!(StoredRefusal::decode(text, NODE), Some(refusal.clone()));
    let renamed = StoredRefusal { member: ringfort_types::NodeId::parse("b").ok(), ..refusal };
    assert_eq!(renamed.encode(NODE), format!("{text}b\n"));
    assert_eq!(StoredRefusal::decode(&renamed.encode(NODE), NODE), Some(renamed));
    assert_eq!(StoredRefusal::decode(text, PEER), None);
    assert_eq!(StoredRefusal::decode("", NODE).unwrap().cause, Cause::Copy);
}
