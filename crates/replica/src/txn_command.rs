//! The encoding of the steps of transactions in an entry. A prepare and a decision are followed by atomic operations.
//!
//! ```text
//! step    01 prepare   id
//!         02 decide    id  fingerprint(16)  commits(1)  locks  others(v,…)
//!         03 resolve   id  number of the lock that takes effect(v), 0: none
//!         04 inquire   id
//!         05 forget    count(v)  id…
//! id      home(4)  term(8)  number(8), big endian
//! locks   count(v)  { shard(v)  number(v) }…
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_request::{Decision, TxnId, TxnStep};
use ringfort_types::ShardId;

use crate::layout::{TXN_ID_BYTES, put_txn_id, read_txn_id};
use crate::varint::{put_bytes, put_varint, read_bytes, read_count, read_varint};

pub(crate) fn put(out: &mut BytesMut, step: &TxnStep) {
    let mut begin = |kind, id: &TxnId| {
        out.put_u8(kind);
        put_txn_id(out, *id);
    };
    match step {
        TxnStep::Prepare { id, .. } => begin(1, id),
        TxnStep::Decide(Decision { id, fingerprint, locks, others, .. }) => {
            begin(2, id);
            out.put_u128_le(*fingerprint);
            out.put_u8(locks.is_some().into());
            put_locks(out, locks.as_deref().unwrap_or_default());
            put_bytes(out, others);
        }
        TxnStep::Resolve { id, commit } => {
            begin(3, id);
            put_varint(out, commit.unwrap_or(0));
        }
        TxnStep::Inquire(id) => begin(4, id),
        TxnStep::Forget(ids) => {
            out.put_u8(5);
            put_varint(out, ids.len() as u64);
            ids.iter().for_each(|id| put_txn_id(out, *id));
        }
        TxnStep::Run | TxnStep::Read => unreachable!("the worker executes this step itself"),
    }
}

pub(crate) fn read(rest: &mut Bytes) -> Option<TxnStep> {
    Some(match rest.try_get_u8().ok()? {
        1 => TxnStep::Prepare { id: read_txn_id(rest)?, waits: false },
        2 => {
            let (id, fingerprint) = (read_txn_id(rest)?, rest.try_get_u128_le().ok()?);
            let locks = (rest.try_get_u8().ok()? != 0, read_locks(rest)?);
            let (locks, others) = (locks.0.then_some(locks.1), read_bytes(rest)?);
            TxnStep::Decide(Decision { id, fingerprint, locks, others, read_bytes: 0 })
        }
        3 => TxnStep::Resolve {
            id: read_txn_id(rest)?,
            commit: Some(read_varint(rest)?).filter(|number| *number > 0),
        },
        4 => TxnStep::Inquire(read_txn_id(rest)?),
        5 => TxnStep::Forget(
            (0..read_count(rest, TXN_ID_BYTES)?)
                .map(|_| read_txn_id(rest))
                .collect::<Option<_>>()?,
        ),
        _ => return None,
    })
}

pub(crate) fn put_locks(out: &mut BytesMut, locks: &[(ShardId, u64)]) {
    put_varint(out, locks.len() as u64);
    for (shard, number) in locks {
        put_varint(out, shard.0.into());
        put_varint(out, *number);
    }
}

pub(crate) fn read_locks(rest: &mut Bytes) -> Option<Vec<(ShardId, u64)>> {
    let count = read_count(rest, 2)?;
    (0..count)
        .map(|_| Some((ShardId(read_varint(rest)?.try_into().ok()?), read_varint(rest)?)))
        .collect()
}
