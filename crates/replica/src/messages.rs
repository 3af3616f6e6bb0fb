//! The records of streams in the store.
//!
//! ```text
//! stream    `Stream` in protobuf
//! message   deadline(8), 0: none   value…
//!           deadline(8) + 2^63   time of the append(8)   value…      in a stream that is a queue
//! group     `Group` in protobuf
//! parked    `Parked` in protobuf
//! ```

use bytes::{Buf, Bytes};
use prost::Message;
use ringfort_engine::StorageEngine;
use ringfort_request::{
    ChangeKind, GroupSettings, GroupState, JobEnd, JobFailure, MESSAGES_MAX, MirrorShard,
    ParkedState, StreamState,
};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{GroupId, ShardTime};

use crate::layout;
use crate::machine::MachineError;
use crate::queue::Tree;

/// A read or a claim ends with the message that reaches this size.
pub(crate) const ANSWER_BYTES: usize = ringfort_request::MESSAGES_BYTES;
/// Marks the deadline of a message that also has the time of its append.
const HAS_TIME: u64 = 1 << 63;

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Stream {
    /// The version that its first append has taken. It separates the stream from earlier ones of its name.
    #[prost(uint64, tag = 1)]
    pub(crate) generation: u64,
    /// A lower bound on the ids of the stored messages.
    #[prost(uint64, tag = 2)]
    pub(crate) first: u64,
    #[prost(uint64, tag = 3)]
    pub(crate) last: u64,
    #[prost(uint64, tag = 4)]
    pub(crate) count: u64,
    #[prost(uint64, tag = 5)]
    pub(crate) bytes: u64,
    #[prost(bytes = "bytes", repeated, tag = 6)]
    pub(crate) groups: Vec<Bytes>,
    /// The generation that it had in the source of a mirror.
    #[prost(uint64, optional, tag = 7)]
    pub(crate) mirrored: Option<u64>,
    /// Whether the stream was changed at the feature level of job queues. Only then does it use the following fields, because until
    /// then its records keep the stored format of level 5.
    #[prost(bool, tag = 8)]
    pub(crate) is_queue: bool,
    #[prost(bool, tag = 9)]
    pub(crate) removes_finished: bool,
    /// The messages up to this id were searched for finished ones since the retention or the groups last changed.
    #[prost(uint64, tag = 10)]
    pub(crate) swept: u64,
    /// Ranges of ids from `first` on that have no message. Messages that were removed before the stream became a queue are not in it.
    #[prost(message, optional, tag = 11)]
    pub(crate) holes: Option<Tree>,
    /// The ranges that the cursor of a group skips: the holes, and the messages that were appended with a delay.
    #[prost(message, optional, tag = 12)]
    pub(crate) skipped: Option<Tree>,
    /// The ids of the messages that were appended with a delay, by [`Parked::place`].
    #[prost(message, optional, tag = 13)]
    pub(crate) schedule: Option<Tree>,
    /// How many of those messages have no turn yet.
    #[prost(uint64, tag = 14)]
    pub(crate) delayed: u64,
    /// The last turn that was given out.
    #[prost(uint64, tag = 15)]
    pub(crate) turns: u64,
    /// The last number that a page of the trees of the stream and its groups has got.
    #[prost(uint64, tag = 16)]
    pub(crate) pages: u64,
    /// The size of the errors of all waiting and dead messages.
    #[prost(uint64, tag = 17)]
    pub(crate) error_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Group {
    /// The messages up to this id were claimed or have expired.
    #[prost(uint64, tag = 1)]
    pub(crate) cursor: u64,
    /// The pending messages, sorted by id.
    #[prost(message, repeated, tag = 2)]
    pub(crate) pending: Vec<Pending>,
    /// These four fields are as in [`GroupState`].
    #[prost(uint64, optional, tag = 3)]
    pub(crate) passed: Option<u64>,
    #[prost(uint64, tag = 4)]
    pub(crate) missed: u64,
    #[prost(message, optional, tag = 5)]
    pub(crate) settings: Option<GroupSettings>,
    #[prost(uint64, tag = 6)]
    pub(crate) turn: u64,
    /// The ids of the waiting and the dead messages, by [`Parked::place`].
    #[prost(message, optional, tag = 7)]
    pub(crate) schedule: Option<Tree>,
    #[prost(uint64, tag = 8)]
    pub(crate) waiting: u64,
    #[prost(uint64, tag = 9)]
    pub(crate) dead: u64,
    /// The last delivery was of a waiting message, so a new message comes next.
    #[prost(bool, tag = 10)]
    pub(crate) prefers_new: bool,
    /// The number of cancelled messages in the schedule.
    #[prost(uint64, tag = 11)]
    pub(crate) cancelled: u64,
    /// The wall clock minus the shard's time, as of the last command with a wall clock.
    #[prost(uint64, optional, tag = 12)]
    pub(crate) clock_offset: Option<u64>,
}

/// The stored form of a [`ParkedState`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Parked {
    /// The time from which the message may be delivered.
    #[prost(uint64, tag = 1)]
    pub(crate) due: u64,
    #[prost(uint64, tag = 2)]
    pub(crate) deliveries: u64,
    #[prost(bool, tag = 3)]
    pub(crate) is_dead: bool,
    #[prost(uint64, tag = 4)]
    pub(crate) turn: u64,
    /// The claim whose lease has ended, because its receipt is valid until the next claim. 0 after a release.
    #[prost(uint64, tag = 5)]
    pub(crate) claim: u64,
    #[prost(message, optional, tag = 6)]
    pub(crate) failure: Option<JobFailure>,
    #[prost(bool, tag = 7)]
    pub(crate) is_cancelled: bool,
}

impl Parked {
    /// The first part of the places of dead messages.
    pub(crate) const DEAD: u64 = u64::MAX;

    /// The key of the message `id` in its schedule. Cancelled messages and those with a turn come first, then those that wait by
    /// their time, and then dead ones.
    pub(crate) fn place(&self, id: u64) -> (u64, u64) {
        match self.waits_until() {
            Some(due) => (due.0.clamp(1, Self::DEAD - 1), id),
            None if self.is_dead => (Self::DEAD, id),
            None if self.is_cancelled => (0, id),
            None => (0, self.turn),
        }
    }

    pub(crate) fn waits_until(&self) -> Option<ShardTime> {
        (!self.is_dead && !self.is_cancelled && self.turn == 0).then_some(ShardTime(self.due))
    }

    pub(crate) fn error_bytes(&self) -> u64 {
        self.failure.as_ref().map_or(0, |failure| failure.error.len() as u64)
    }

    /// Encodes this record as a [`ParkedState`].
    pub(crate) fn state(&self, group: &Bytes) -> Bytes {
        let Self { deliveries, is_dead, turn, failure, is_cancelled, .. } = self.clone();
        ParkedState { group: group.clone(), deliveries, is_dead, turn, failure, is_cancelled }
            .encode_to_vec()
            .into()
    }
}

/// A message that was claimed and not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Pending {
    #[prost(uint64, tag = 1)]
    pub(crate) id: u64,
    #[prost(uint64, tag = 2)]
    pub(crate) claim: u64,
    /// The time at which the lease on the message ends.
    #[prost(uint64, tag = 3)]
    pub(crate) due: u64,
    #[prost(uint64, tag = 4)]
    pub(crate) deliveries: u64,
    /// The consumer has reported that the handler has reached its timeout.
    #[prost(bool, tag = 5)]
    pub(crate) has_timed_out: bool,
}

impl Stream {
    /// The generation for readers. A switchover keeps it, and a promotion with loss changes it.
    pub(crate) fn shown_generation(&self, shard: &MirrorShard) -> u64 {
        self.generation_from(shard.generation_min)
    }

    pub(crate) fn generation_from(&self, generation_min: u64) -> u64 {
        self.mirrored.unwrap_or(self.generation).max(generation_min)
    }

    /// Encodes [`Self::shown_generation`] as the value of a change.
    pub(crate) fn change_value(&self, shard: &MirrorShard) -> Bytes {
        Bytes::copy_from_slice(&self.shown_generation(shard).to_le_bytes())
    }

    pub(crate) fn state(&self, generation_min: u64) -> StreamState {
        StreamState {
            generation: self.generation_from(generation_min),
            removes_finished: self.removes_finished,
            is_sweeping: self.removes_finished && self.swept < self.last,
            delayed: self.delayed,
            first_id: self.first,
            last_id: self.last,
            count: self.count,
            bytes: self.bytes,
        }
    }

    pub(crate) fn message_key(&self, id: u64, name: &[u8]) -> Bytes {
        layout::message_key(self.generation, id, name)
    }
}

impl Group {
    /// Encodes this group as a [`GroupState`].
    pub(crate) fn state(&self, name: &Bytes) -> Bytes {
        let ids = || self.pending.iter().map(|pending| pending.id);
        let state = GroupState {
            name: name.clone(),
            cursor: self.cursor,
            pending: ids()
                .zip([0].into_iter().chain(ids()))
                .map(|(id, before)| id - before)
                .collect(),
            deliveries: self.pending.iter().map(|pending| pending.deliveries).collect(),
            passed: self.passed,
            missed: self.missed,
            settings: self.settings,
            turn: self.turn,
        };
        state.encode_to_vec().into()
    }

    /// The kind of the change that has [`Self::state`].
    pub(crate) fn kind(&self) -> ChangeKind {
        if self.settings.is_some() || self.turn > 0 {
            ChangeKind::QueueGroup
        } else {
            ChangeKind::Group
        }
    }

    /// Takes the cursor and the pending messages of a restored group. Its leases have ended, and its deliveries have this claim.
    pub(crate) fn restore(&mut self, state: &GroupState, claim: u64) {
        let (cursor, mut id) = (state.cursor.min(VERSION_MAX), 0_u64);
        // A group can have claimed delayed messages beyond its cursor.
        let id_max = if state.turn > 0 { VERSION_MAX } else { cursor };
        let pending = state.pending.iter().zip(&state.deliveries).map_while(|(gap, deliveries)| {
            id = id.checked_add(*gap).filter(|next| (id + 1..=id_max).contains(next))?;
            Some(Pending {
                id,
                claim,
                deliveries: VERSION_MAX.min(*deliveries),
                ..Pending::default()
            })
        });
        (self.cursor, self.pending) = (cursor, pending.take(MESSAGES_MAX as usize).collect());
    }

    pub(crate) fn rules(&self) -> GroupSettings {
        self.settings.unwrap_or_default()
    }

    /// The time from which a message is delivered again if its lease ends.
    pub(crate) fn returns_at(&self, pending: &Pending) -> u64 {
        pending.due.saturating_add(self.backoff_ms(pending))
    }

    /// The pause after a delivery has failed. The jitter is a hash of the delivery, so all replicas agree on it.
    pub(crate) fn backoff_ms(&self, failed: &Pending) -> u64 {
        let full = self.rules().backoff_after(failed.deliveries);
        if !self.rules().has_jitter {
            return full;
        }
        full - xxhash_rust::xxh3::xxh3_64_with_seed(&failed.id.to_le_bytes(), failed.claim)
            % (full / 2 + 1)
    }

    /// The wall clock at a time of the shard.
    pub(crate) fn unix_ms(&self, time: u64) -> Option<u64> {
        self.clock_offset.map(|offset| time.wrapping_add(offset))
    }

    /// The failure of a delivery whose lease has ended.
    pub(crate) fn lapse(&self, pending: &Pending) -> JobFailure {
        let end = if pending.has_timed_out { JobEnd::TimedOut } else { JobEnd::LeaseEnded };
        // A restored lease has no time.
        let unix_ms = self.unix_ms(pending.due).filter(|_| pending.due > 0);
        JobFailure { end: end.into(), error: String::new(), unix_ms }
    }

    /// The position of the message `id` among the pending ones.
    pub(crate) fn position(&self, id: u64) -> Option<usize> {
        self.pending.binary_search_by_key(&id, |pending| pending.id).ok()
    }

    /// Whether the group has yet to claim a message for the first time. `delay` is the record of a delayed append.
    pub(crate) fn is_before(&self, id: u64, delay: Option<&Parked>) -> bool {
        match delay {
            None => id > self.cursor,
            Some(delay) => id >= self.rules().start && (delay.turn == 0 || delay.turn > self.turn),
        }
    }

    /// Counts a message that has left the backlog.
    pub(crate) fn pass(&mut self) {
        self.passed = self.passed.map(|passed| passed + 1);
    }

    /// Counts a message that is gone and was not finished.
    pub(crate) fn miss(&mut self) {
        self.missed += u64::from(self.passed.is_some());
    }
}

pub(crate) fn decode<M: Message + Default>(record: &[u8]) -> Result<M, MachineError> {
    M::decode(record).map_err(|_| MachineError::Malformed("record of a stream"))
}

/// Reads a stream or a group from the applied state.
pub(crate) fn read<M: Message + Default>(
    engine: &dyn StorageEngine,
    group: GroupId,
    key: &[u8],
) -> Result<Option<M>, MachineError> {
    engine.get(group, key)?.map(|record| decode(&record)).transpose()
}

/// What precedes the value in the record of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageHead {
    pub(crate) due: Option<ShardTime>,
    /// The time at which this cluster stored the message. Only queues record it.
    pub(crate) appended: Option<ShardTime>,
}

impl MessageHead {
    pub(crate) fn decode(mut record: &[u8]) -> Result<Self, MachineError> {
        let mut number =
            || record.try_get_u64_le().map_err(|_| MachineError::Malformed("message of a stream"));
        let first = number()?;
        let appended = if first & HAS_TIME == 0 { None } else { Some(ShardTime(number()?)) };
        Ok(Self { due: Some(ShardTime(first & !HAS_TIME)).filter(|due| due.0 > 0), appended })
    }

    pub(crate) fn encode(self) -> Bytes {
        let due = self.due.unwrap_or_default().0;
        match self.appended {
            None => Bytes::copy_from_slice(&due.to_le_bytes()),
            Some(time) => [(due | HAS_TIME).to_le_bytes(), time.0.to_le_bytes()].concat().into(),
        }
    }

    /// The length of the encoded head.
    pub(crate) fn len(self) -> usize {
        if self.appended.is_some() { 16 } else { 8 }
    }

    pub(crate) fn has_expired(self, now: ShardTime) -> bool {
        self.due.is_some_and(|due| due <= now)
    }
}

/// Counts the changes of a shard's streams, apart for a few hashes of their names. So a change wakes few readers of other streams.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) total: u64,
    by_hash: [u32; 32],
}

impl Changes {
    fn place(name: &[u8]) -> usize {
        (xxhash_rust::xxh3::xxh3_64(name) % 32) as usize
    }

    pub(crate) fn raise(&mut self, name: &[u8]) {
        let count = &mut self.by_hash[Self::place(name)];
        (self.total, *count) = (self.total + 1, count.wrapping_add(1));
    }

    pub(crate) fn of(&self, name: &[u8]) -> u64 {
        self.by_hash[Self::place(name)].into()
    }
}
