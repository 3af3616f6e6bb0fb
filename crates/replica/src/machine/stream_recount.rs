//! Counts the messages of streams again from their single records, so that tests and simulations can check the figures that reads show.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine, Value, ValueHead};
use ringfort_request::{GroupInfo, Operation, StreamInfo, StreamState};
use ringfort_types::{GroupId, ShardTime};

use super::{Machine, MachineError};
use crate::layout;
use crate::messages::{self, Group, MessageHead, Parked, Stream};
use crate::queue::{Context, Queue, Records};

/// The records of one stream.
#[derive(Default)]
struct Found {
    stream: Stream,
    /// The time of each message's append, and the length of its value.
    messages: BTreeMap<u64, (Option<ShardTime>, usize)>,
    /// By group and id. The group of a delayed append is empty.
    parked: BTreeMap<(Vec<u8>, u64), Parked>,
}

impl Machine {
    /// For each stream that clients can read, what a read shows and what the store really contains. Missed messages leave no record, so
    /// both have the same number of those.
    pub(crate) fn recount_streams(
        &self,
        engine: &dyn StorageEngine,
        at: Context,
    ) -> Result<Vec<(StreamInfo, StreamInfo)>, MachineError> {
        let (mut streams, mut result) = (BTreeMap::new(), Ok(()));
        let range = Range::new(&[layout::STREAM], Some(&[layout::PARKED + 1]));
        engine.scan(self.group, range, &mut |key, value| {
            result = add_record(&mut streams, key, value);
            if result.is_ok() { ScanControl::Continue } else { ScanControl::Stop }
        })?;
        result?;
        streams.retain(|name, _| at.is_primary && !self.is_closed(Operation::STREAMS, name));
        let mut all = Vec::new();
        for (name, found) in streams {
            let mut count = self.delay_counts.get(&name).cloned();
            let shown = loop {
                let records = &mut Stored { engine, group: self.group };
                let step = Queue::change(records, at, &name, |it| it.info_step(count.as_ref()))?;
                match step.info {
                    Some(info) => break info,
                    None => count = step.count,
                }
            };
            let mut real =
                StreamInfo { stream: found.state(shown.stream, at.now.0), groups: Vec::new() };
            for info in &shown.groups {
                let key = layout::group_key(found.stream.generation, &info.name);
                let record = messages::read(engine, self.group, &key)?.unwrap_or_default();
                real.groups.push(found.group(info, &record, at.now.0));
            }
            all.push((shown, real));
        }
        Ok(all)
    }
}

fn add_record(
    streams: &mut BTreeMap<Vec<u8>, Found>,
    key: &[u8],
    value: &[u8],
) -> Result<(), MachineError> {
    if let Some(name) = key.strip_prefix(&[layout::STREAM]) {
        streams.entry(name.to_vec()).or_default().stream = messages::decode(value)?;
    } else if let Some((id, name)) = layout::parse_message_key(key) {
        let head = MessageHead::decode(value)?;
        let message = (head.appended, value.len() - head.len());
        streams.entry(name.to_vec()).or_default().messages.insert(id, message);
    } else if let Some((id, group, name)) = layout::parse_parked_key(key) {
        let parked = messages::decode(value)?;
        streams.entry(name.to_vec()).or_default().parked.insert((group.to_vec(), id), parked);
    }
    Ok(())
}

impl Found {
    fn delay(&self, id: u64) -> Option<&Parked> {
        self.parked.get(&(Vec::new(), id))
    }

    fn is_delayed(&self, id: u64, now: u64) -> bool {
        self.delay(id).is_some_and(|delay| delay.turn == 0 && delay.due > now)
    }

    fn state(&self, shown: StreamState, now: u64) -> StreamState {
        StreamState {
            count: self.messages.len() as u64,
            bytes: self.messages.values().map(|(_, len)| *len as u64).sum(),
            delayed: self.messages.keys().filter(|id| self.is_delayed(**id, now)).count() as u64,
            ..shown
        }
    }

    fn group(&self, shown: &GroupInfo, record: &Group, now: u64) -> GroupInfo {
        let mut real =
            GroupInfo { backlog: 0, delayed: 0, pending: 0, waiting: 0, dead: 0, ..shown.clone() };
        let mut since = now;
        for (_, parked) in self.parked.iter().filter(|((group, _), _)| group[..] == shown.name[..])
        {
            real.dead += u64::from(parked.is_dead);
            if let Some(due) = parked.waits_until() {
                (real.waiting, since) = (real.waiting + 1, since.min(due.0));
            }
        }
        for (&id, (appended, _)) in &self.messages {
            if record.is_before(id, self.delay(id))
                && !self.parked.contains_key(&(shown.name.to_vec(), id))
            {
                real.backlog += 1;
                real.delayed += u64::from(self.is_delayed(id, now));
                let ready = self.delay(id).map(|it| it.due).or(appended.map(|it| it.0));
                since = since.min(ready.unwrap_or(now));
            }
        }
        for pending in &record.pending {
            if pending.due <= now && record.rules().is_dead_after(pending.deliveries) {
                real.dead += 1;
            } else {
                (real.pending, since) = (real.pending + 1, since.min(record.returns_at(pending)));
            }
        }
        GroupInfo { oldest_waiting_ms: now - since, ..real }
    }
}

/// The applied state, for a read that may wait for the disk. Such a read needs no values, and its writes are dropped.
struct Stored<'a> {
    engine: &'a dyn StorageEngine,
    group: GroupId,
}

impl Records for Stored<'_> {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, MachineError> {
        Ok(self.engine.get(self.group, key)?.map(Value::into_bytes))
    }

    fn head(&mut self, key: &Bytes) -> Result<Option<(ValueHead, usize)>, MachineError> {
        Ok(self.engine.head(self.group, key)?.map(|head| (head, head.value_len())))
    }

    fn body(&mut self, _key: &Bytes, _head_len: usize) -> Result<Bytes, MachineError> {
        Ok(Bytes::new())
    }

    fn put(&mut self, _key: Bytes, _head: Bytes, _body: Bytes) {}

    fn delete(&mut self, _key: Bytes) {}

    fn next_version(&mut self) -> u64 {
        0
    }
}
