//! The one protobuf message that carries every answer about a stream.

use super::{
    Claimable, Claimed, Configured, DeadSettled, GroupInfo, GroupListing, Located, Matched,
    Message, MessagesRead, StreamDeleted, StreamInfo, StreamState, Trimmed,
};
use crate::messages::{GroupCursor, GroupSettings};

/// An answer about a stream, as nodes send and remember it. Convert it to the answer type of the request, such as [`Claimed`].
///
/// The operations share fields, because released versions have these bytes. Only the conversions in this file know what the fields mean.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StreamAnswer {
    #[prost(message, repeated, tag = 1)]
    items: Vec<Message>,
    #[prost(uint64, tag = 2)]
    first_id: u64,
    #[prost(uint64, tag = 3)]
    last_id: u64,
    #[prost(uint64, tag = 4)]
    through: u64,
    #[prost(bool, tag = 5)]
    more: bool,
    #[prost(bool, repeated, tag = 6)]
    found: Vec<bool>,
    #[prost(uint64, repeated, tag = 7)]
    expired: Vec<u64>,
    #[prost(uint64, tag = 8)]
    count: u64,
    #[prost(uint64, tag = 9)]
    bytes: u64,
    #[prost(message, repeated, tag = 10)]
    groups: Vec<GroupInfo>,
    #[prost(uint64, tag = 11)]
    generation: u64,
    #[prost(bool, tag = 12)]
    removes_finished: bool,
    #[prost(bool, tag = 13)]
    is_sweeping: bool,
    #[prost(uint64, tag = 14)]
    delayed: u64,
    #[prost(uint64, tag = 15)]
    trimmed: u64,
    #[prost(bool, tag = 16)]
    keeps_errors: bool,
    #[prost(uint64, tag = 17)]
    through_time: u64,
    #[prost(uint64, optional, tag = 18)]
    number: Option<u64>,
    #[prost(uint64, tag = 19)]
    settled: u64,
    #[prost(bool, tag = 20)]
    group_exists: bool,
    #[prost(message, optional, tag = 21)]
    settings: Option<GroupSettings>,
    #[prost(bool, tag = 22)]
    is_replaced: bool,
}

impl StreamAnswer {
    /// The figures of the stream, which every answer except [`Matched`] and [`StreamDeleted`] has.
    #[must_use]
    pub fn stream(&self) -> StreamState {
        let Self {
            generation,
            first_id,
            last_id,
            count,
            bytes,
            removes_finished,
            is_sweeping,
            delayed,
            ..
        } = *self;
        StreamState {
            generation,
            first_id,
            last_id,
            count,
            bytes,
            removes_finished,
            is_sweeping,
            delayed,
        }
    }
}

impl From<StreamState> for StreamAnswer {
    fn from(answer: StreamState) -> Self {
        let StreamState {
            generation,
            first_id,
            last_id,
            count,
            bytes,
            removes_finished,
            is_sweeping,
            delayed,
        } = answer;
        Self {
            generation,
            first_id,
            last_id,
            count,
            bytes,
            removes_finished,
            is_sweeping,
            delayed,
            ..Self::default()
        }
    }
}

impl From<StreamAnswer> for StreamState {
    fn from(wire: StreamAnswer) -> Self {
        wire.stream()
    }
}

impl From<StreamInfo> for StreamAnswer {
    fn from(answer: StreamInfo) -> Self {
        Self { groups: answer.groups, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for StreamInfo {
    fn from(wire: StreamAnswer) -> Self {
        Self { stream: wire.stream(), groups: wire.groups }
    }
}

impl From<MessagesRead> for StreamAnswer {
    fn from(answer: MessagesRead) -> Self {
        Self { items: answer.items, through: answer.through, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for MessagesRead {
    fn from(wire: StreamAnswer) -> Self {
        Self { stream: wire.stream(), items: wire.items, through: wire.through }
    }
}

impl From<Claimable> for StreamAnswer {
    fn from(answer: Claimable) -> Self {
        let Claimable { stream, group, has_work, group_exists } = answer;
        Self { groups: Vec::from_iter(group), more: has_work, group_exists, ..stream.into() }
    }
}

impl From<StreamAnswer> for Claimable {
    fn from(mut wire: StreamAnswer) -> Self {
        Self {
            stream: wire.stream(),
            group: wire.groups.pop(),
            has_work: wire.more,
            group_exists: wire.group_exists,
        }
    }
}

impl From<Claimed> for StreamAnswer {
    fn from(answer: Claimed) -> Self {
        let Claimed { stream, group, items, expired, keeps_errors, group_exists } = answer;
        Self {
            groups: Vec::from_iter(group),
            items,
            expired,
            keeps_errors,
            group_exists,
            ..stream.into()
        }
    }
}

impl From<StreamAnswer> for Claimed {
    fn from(mut wire: StreamAnswer) -> Self {
        Self {
            stream: wire.stream(),
            group: wire.groups.pop(),
            items: wire.items,
            expired: wire.expired,
            keeps_errors: wire.keeps_errors,
            group_exists: wire.group_exists,
        }
    }
}

impl From<Matched> for StreamAnswer {
    fn from(answer: Matched) -> Self {
        let Matched { found, refused, is_replaced } = answer;
        Self { found, items: refused, is_replaced, ..Self::default() }
    }
}

impl From<StreamAnswer> for Matched {
    fn from(wire: StreamAnswer) -> Self {
        Self { found: wire.found, refused: wire.items, is_replaced: wire.is_replaced }
    }
}

impl From<Located> for StreamAnswer {
    fn from(answer: Located) -> Self {
        let named = |(name, item)| (GroupInfo { name, ..GroupInfo::default() }, item);
        let (groups, items) = answer.groups.into_iter().map(named).unzip();
        Self { groups, items, more: answer.is_stored, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for Located {
    fn from(wire: StreamAnswer) -> Self {
        let stream = wire.stream();
        let groups = wire.groups.into_iter().map(|group| group.name).zip(wire.items).collect();
        Self { stream, is_stored: wire.more, groups }
    }
}

impl From<Configured> for StreamAnswer {
    fn from(answer: Configured) -> Self {
        Self { found: vec![!answer.is_created], settings: answer.settings, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for Configured {
    fn from(wire: StreamAnswer) -> Self {
        Self {
            stream: wire.stream(),
            is_created: wire.found.first() == Some(&false),
            settings: wire.settings,
        }
    }
}

impl From<Trimmed> for StreamAnswer {
    fn from(answer: Trimmed) -> Self {
        Self { trimmed: answer.count, more: answer.is_unfinished, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for Trimmed {
    fn from(wire: StreamAnswer) -> Self {
        Self { stream: wire.stream(), count: wire.trimmed, is_unfinished: wire.more }
    }
}

impl From<StreamDeleted> for StreamAnswer {
    fn from(answer: StreamDeleted) -> Self {
        let found = Vec::from_iter(answer.existed.then_some(true));
        Self {
            found,
            more: answer.is_unfinished,
            is_sweeping: answer.is_sweeping,
            is_replaced: answer.is_replaced,
            ..Self::default()
        }
    }
}

impl From<StreamAnswer> for StreamDeleted {
    fn from(wire: StreamAnswer) -> Self {
        Self {
            existed: !wire.found.is_empty(),
            is_unfinished: wire.more,
            is_sweeping: wire.is_sweeping,
            is_replaced: wire.is_replaced,
        }
    }
}

impl From<GroupListing> for StreamAnswer {
    fn from(answer: GroupListing) -> Self {
        let GroupCursor { time, id } = answer.next.unwrap_or_default();
        Self {
            groups: Vec::from_iter(answer.group),
            items: answer.items,
            more: answer.next.is_some(),
            through: id,
            through_time: time,
            ..answer.stream.into()
        }
    }
}

impl From<StreamAnswer> for GroupListing {
    fn from(mut wire: StreamAnswer) -> Self {
        let next = wire.more.then_some(GroupCursor { time: wire.through_time, id: wire.through });
        Self { stream: wire.stream(), group: wire.groups.pop(), items: wire.items, next }
    }
}

impl From<DeadSettled> for StreamAnswer {
    fn from(answer: DeadSettled) -> Self {
        let (more, through) = (answer.next.is_some(), answer.next.unwrap_or(0));
        Self { number: answer.number, settled: answer.count, more, through, ..answer.stream.into() }
    }
}

impl From<StreamAnswer> for DeadSettled {
    fn from(wire: StreamAnswer) -> Self {
        Self {
            stream: wire.stream(),
            number: wire.number,
            count: wire.settled,
            next: wire.more.then_some(wire.through),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use prost::Message as _;

    use super::*;

    #[track_caller]
    fn has_bytes<T>(answer: T, bytes: &[u8])
    where
        T: From<StreamAnswer> + Into<StreamAnswer> + PartialEq + Debug,
    {
        assert_eq!(T::from(StreamAnswer::decode(bytes).unwrap()), answer);
        assert_eq!(answer.into().encode_to_vec(), bytes);
    }

    #[test]
    fn answers_have_the_bytes_that_shards_have_remembered() {
        let stream = StreamState { first_id: 1, ..StreamState::default() };
        let (items, group) =
            (vec![Message { id: 7, ..Message::default() }], Some(GroupInfo::default()));
        has_bytes(Configured { stream, is_created: true, settings: None }, b"\x10\x01\x32\x01\x00");
        has_bytes(
            Configured { stream, is_created: false, settings: None },
            b"\x10\x01\x32\x01\x01",
        );
        has_bytes(Matched { found: vec![true, false], ..Matched::default() }, b"\x32\x02\x01\x00");
        has_bytes(Trimmed { stream, count: 3, is_unfinished: true }, b"\x10\x01\x28\x01\x78\x03");
        has_bytes(StreamDeleted::default(), b"");
        has_bytes(
            StreamDeleted {
                existed: true,
                is_unfinished: true,
                is_sweeping: true,
                is_replaced: false,
            },
            b"\x28\x01\x32\x01\x01\x68\x01",
        );
        has_bytes(
            Claimable { stream, group: group.clone(), has_work: true, group_exists: false },
            b"\x10\x01\x28\x01\x52\x00",
        );
        has_bytes(
            MessagesRead { stream, items: items.clone(), through: 8 },
            b"\x0a\x02\x08\x07\x10\x01\x20\x08",
        );
        has_bytes(
            Claimed { stream, group, items, expired: vec![2], ..Claimed::default() },
            b"\x0a\x02\x08\x07\x10\x01\x3a\x01\x02\x52\x00",
        );
        let page = StreamAnswer::decode(&b"\x0a\x02\x08\x07\x20\x07\x28\x01"[..]).unwrap();
        assert_eq!(GroupListing::from(page).next, Some(GroupCursor { time: 0, id: 7 }));
    }
}
