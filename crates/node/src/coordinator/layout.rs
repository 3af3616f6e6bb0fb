//! Which worker of a node takes a request.

use std::sync::Arc;

use ringfort_request::redis::RedisRequest;
use ringfort_request::{
    Batch, DeleteRange, Follow, Followed, Get, Identity, List, Operation, ShardWrite, Write,
};
use ringfort_types::{FeatureLevel, Key, NamespaceId, ShardId, shard_of_token};

/// A client's request about keys.
#[derive(Clone, Debug)]
pub enum KeyRequest {
    /// A read of one key.
    Get(Get),
    /// A write of one key.
    Write(Write),
    /// Several operations.
    Batch(Batch),
    /// A transaction: its checks, and then its operations.
    Txn(Batch),
    /// One page of a listing.
    List(List),
    /// One part of the delete of a range. Dry runs do not use this request.
    DeleteRange(DeleteRange),
    /// A read that may wait.
    Follow(Box<Follow>),
    /// A step of a restore or a mirror.
    ShardWrite(ShardWrite),
    /// Redis programs, for the shard of their database.
    Redis(ShardId, Arc<RedisRequest>),
    /// Takes a [cut](ringfort_request::Cut).
    Cut,
    /// Takes a cut of the shards whose leaders answer.
    PartialCut,
}

impl From<Follow> for KeyRequest {
    fn from(follow: Follow) -> Self {
        Self::Follow(Box::new(follow))
    }
}

impl From<ShardWrite> for KeyRequest {
    fn from(write: ShardWrite) -> Self {
        Self::ShardWrite(write)
    }
}

impl From<(ShardId, Arc<RedisRequest>)> for KeyRequest {
    fn from((shard, request): (ShardId, Arc<RedisRequest>)) -> Self {
        Self::Redis(shard, request)
    }
}

impl KeyRequest {
    /// Whether the request may change something.
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Self::Get(_) | Self::List(_) | Self::Follow(_) | Self::Cut | Self::PartialCut => false,
            Self::Write(_) | Self::ShardWrite(_) | Self::DeleteRange(_) => true,
            Self::Redis(_, request) => request.is_write(),
            Self::Txn(txn) => txn.operations.iter().any(Operation::is_write),
            Self::Batch(batch) => batch.atomic || batch.operations.iter().any(Operation::is_write),
        }
    }

    pub(super) fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Get(_)
            | Self::List(_)
            | Self::Follow(_)
            | Self::Cut
            | Self::PartialCut
            | Self::Redis(..) => None,
            Self::ShardWrite(ShardWrite { identity, .. })
            | Self::Write(Write { identity, .. })
            | Self::Batch(Batch { identity, .. })
            | Self::Txn(Batch { identity, .. })
            | Self::DeleteRange(DeleteRange { identity, .. }) => Some(identity),
        }
    }

    /// The feature level that all nodes must have for it. `None`: every supported level has this request.
    pub(super) fn level(&self) -> Option<FeatureLevel> {
        match self {
            Self::Follow(follow) => match &follow.what {
                Followed::Stream(read) => read.level(),
                _ => None,
            },
            _ => self.operations().iter().filter_map(Operation::level).max(),
        }
    }

    /// The size of the keys and values that it brings.
    pub(super) fn bytes(&self) -> usize {
        let of = |each: &Operation| each.key().as_bytes().len() + each.value_bytes();
        match self {
            Self::ShardWrite(write) => write.step.bytes(),
            Self::Redis(_, request) => request.bytes(),
            _ => self.operations().iter().map(of).sum(),
        }
    }

    fn operations(&self) -> &[Operation] {
        match self {
            Self::Get(_)
            | Self::List(_)
            | Self::DeleteRange(_)
            | Self::Follow(_)
            | Self::ShardWrite(_)
            | Self::Cut
            | Self::PartialCut
            | Self::Redis(..) => &[],
            Self::Write(write) => std::slice::from_ref(&write.operation),
            Self::Batch(batch) | Self::Txn(batch) => &batch.operations,
        }
    }
}

/// How the shards of a cluster are divided among the workers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Number of shards; at least one.
    pub shards: u32,
    /// Number of workers; at least one.
    pub workers: usize,
}

impl Layout {
    /// The shard of a key.
    #[inline]
    #[must_use]
    pub fn shard_of(self, key: &Key) -> ShardId {
        shard_of_token(key.token(NamespaceId::default()), self.shards)
    }

    /// The shard that decides a transaction. `None`: it has no operation.
    #[must_use]
    pub fn home_of(self, operations: &[Operation]) -> Option<ShardId> {
        operations.iter().map(|operation| self.shard_of(operation.key())).max()
    }

    /// The worker that owns a shard.
    #[inline]
    #[must_use]
    pub fn worker_of(self, shard: ShardId) -> usize {
        shard.0 as usize % self.workers
    }

    /// The worker that has to take a request. `None`: any worker can.
    #[must_use]
    pub fn worker_for(self, request: &KeyRequest) -> Option<usize> {
        let key = match request {
            KeyRequest::Get(get) => &get.key,
            KeyRequest::Write(write) => write.operation.key(),
            KeyRequest::Txn(txn) => {
                return self.home_of(&txn.operations).map(|home| self.worker_of(home));
            }
            KeyRequest::Follow(follow) => return Some(self.worker_of(follow.shard)),
            KeyRequest::ShardWrite(write) => return Some(self.worker_of(write.shard)),
            KeyRequest::Redis(shard, _) => return Some(self.worker_of(*shard)),
            KeyRequest::Batch(batch) if batch.atomic => batch.operations.first()?.key(),
            KeyRequest::Batch(_)
            | KeyRequest::List(_)
            | KeyRequest::DeleteRange(_)
            | KeyRequest::Cut
            | KeyRequest::PartialCut => return None,
        };
        Some(self.worker_of(self.shard_of(key)))
    }
}
