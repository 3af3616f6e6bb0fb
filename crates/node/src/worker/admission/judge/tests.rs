use ringfort_log::Headroom;
use ringfort_raft::Configuration;
use ringfort_request::Code;
use ringfort_types::{Monotonic, NodeNumber, ReplicaId};

use super::*;
use crate::limits::PeerWorker;
use crate::worker::admission::memory::FullMemory;
use crate::worker::admission::{DiskAdmission, MemoryShare};

/// What is wrong with a shard that has replicas on three nodes. A full disk or memory has 100 bytes left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    LogFull,
    SegmentLate,
    FilesLost,
    DiskFull,
    PeersFull,
    PeersSilent,
    MemoryFull,
    MergesSlow,
    MergesStuck,
    Catalog,
}
use State::*;

fn check(table: &[(&[State], Demand, Option<Limit>)]) {
    let three = Configuration::initial([0, 1, 2].map(|node| ReplicaId::new(1, NodeNumber(node))));
    let (peers, later) = ([1, 2].map(NodeNumber), Monotonic(60_000_000_000));
    for (states, demand, expected) in table {
        let (mut disk, mut backlog, mut group) = (DiskAdmission::default(), None, GroupId(1));
        for state in *states {
            match state {
                LogFull => disk.headroom = Headroom::Exhausted,
                SegmentLate => disk.headroom = Headroom::Pending,
                FilesLost => disk.lost_files.handle_own(NodeNumber(0)),
                DiskFull => disk.growth_max = 100,
                PeersFull => {
                    assert!(peers.iter().all(|it| disk.peers.handle(
                        later,
                        *it,
                        PeerWorker::ONLY,
                        100
                    )));
                }
                PeersSilent => {
                    disk.peers.handle_tick(Monotonic(0), &peers.into());
                    disk.peers.handle_tick(later, &peers.into());
                }
                MemoryFull => {
                    disk.memory.measure(MemoryShare { growth_max: 100, ..MemoryShare::default() });
                }
                MergesSlow => backlog = Some(Backlog::Slow),
                MergesStuck => backlog = Some(Backlog::Stuck),
                Catalog => group = GroupId::CATALOG,
            }
        }
        let shard = Shard { group, backlog, ..Shard::for_test(&disk, &three) };
        assert_eq!(judge(&shard, demand.clone()), *expected, "{demand:?} with {states:?}");
    }
}

fn start(time_left_ms: u64, bytes: usize, needs_files: bool) -> Demand {
    let time_left = Some(Duration::from_millis(time_left_ms));
    Demand::Start { time_left, unapplied: Some(Queued { requests: 0, bytes }), needs_files }
}

fn grow(bytes: u64) -> Demand {
    Demand::Growth { quota: Verdict::Admit, bytes: Some(bytes) }
}

fn full(full: Full) -> Option<Limit> {
    Some(Limit::Full(full, 101))
}

#[test]
fn an_arrival_meets_only_the_limits_on_load() {
    let arrival = |requests, bytes| Demand::Arrival(Queued { requests, bytes });
    check(&[
        (&[], arrival(9, 1000), None),
        (&[], arrival(10, 0), Some(Limit::Load)),
        (&[], arrival(0, 1001), Some(Limit::Load)),
        (&[LogFull, FilesLost, DiskFull, MergesStuck], arrival(0, 0), None),
    ]);
}

#[test]
fn a_start_needs_time_a_log_and_files() {
    check(&[
        (&[DiskFull, MemoryFull, MergesStuck, SegmentLate], start(1, 1000, true), None),
        (&[LogFull, FilesLost], start(0, 1001, true), Some(Limit::Deadline)),
        (&[LogFull, FilesLost], start(1, 1001, true), Some(Limit::Load)),
        (&[LogFull, FilesLost], start(1, 0, true), Some(Limit::Log)),
        (&[LogFull], start(1, 0, false), Some(Limit::Log)),
        (&[LogFull, Catalog], start(1, 0, true), Some(Limit::Log)),
        (&[FilesLost], start(1, 0, true), Some(Limit::LostFiles)),
        (&[FilesLost], start(1, 0, false), None),
        (&[DiskFull], Demand::REDIS_START, None),
        (&[LogFull, FilesLost], Demand::REDIS_START, Some(Limit::Log)),
        (&[FilesLost], Demand::REDIS_START, Some(Limit::LostFiles)),
    ]);
}

#[test]
fn growth_needs_its_quota_and_room() {
    let refusal = Refusal::new(Code::StorageFull, "the quota is full");
    let of_quota = |quota, bytes| Demand::Growth { quota, bytes };
    let all = [MergesSlow, SegmentLate, DiskFull, PeersFull, MemoryFull];
    check(&[
        (&all, of_quota(Verdict::Refuse(refusal.clone()), Some(101)), Some(Limit::Quota(refusal))),
        (&all, of_quota(Verdict::Wait(7), None), Some(Limit::BusyQuota(7))),
        (&all, of_quota(Verdict::Admit, None), None),
        (&all, grow(101), Some(Limit::Backlog)),
        (&all[1..], grow(101), Some(Limit::Segment)),
        (&all[2..], grow(101), full(Full::OwnDisk)),
        (&all[3..], grow(101), full(Full::QuorumOfDisks)),
        (&all[4..], grow(101), full(Full::Memory(FullMemory::Own))),
        (&all[2..], grow(100), None),
        (&[PeersSilent], grow(101), full(Full::QuorumOfDisks)),
        (&[MergesStuck, DiskFull], grow(101), Some(Limit::Backlog)),
        (&[MergesStuck, SegmentLate, DiskFull, MemoryFull, Catalog], grow(101), None),
    ]);
}

#[test]
fn a_write_waits_only_for_limits_that_end_by_themselves() {
    check(&[
        (&[MergesSlow, SegmentLate, PeersSilent], Demand::Wait(101), None),
        (&[MergesSlow, SegmentLate, DiskFull], Demand::Wait(101), full(Full::OwnDisk)),
        (&[PeersFull], Demand::Wait(101), full(Full::QuorumOfDisks)),
        (&[MemoryFull], Demand::Wait(101), full(Full::Memory(FullMemory::Own))),
        (&[MergesStuck], Demand::Wait(101), Some(Limit::Backlog)),
        (&[MergesStuck, DiskFull], Demand::Wait(101), Some(Limit::Backlog)),
        (&[MergesStuck, DiskFull], Demand::Wait(0), None),
    ]);
}
