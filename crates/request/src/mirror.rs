//! What a shard knows and does for a mirror (`docs/rfd/0034-mirrors.md`).

use bytes::Bytes;
use prost::Message;
use ringfort_types::limits::{KEY_BYTES_MAX, VERSION_MAX};

use crate::{
    Cause, Change, ChangeKind, LOAD_CHANGES_MAX, MARKS_STREAM, Origin, Refusal, Seen, ShardCut,
};

/// The label of a shard that is between two cuts, so that its state matches neither.
pub const BETWEEN_CUTS: u64 = u64::MAX;
/// No mirror takes a version this high, so a shard has at least 2^40 left.
pub const MIRRORED_VERSION_LIMIT: u64 = VERSION_MAX + 1 - (1 << 40);

/// The role of a shard in mirroring, which decides what requests the shard serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum ShardRole {
    /// The shard serves all requests.
    Primary = 0,
    /// The shard serves only stale reads of its own last state. Open transactions still end, and keys that had expired at the fence are
    /// still removed.
    Fenced = 1,
    /// The shard serves only stale reads of a cut of the source cluster. No key expires.
    Mirror = 2,
    /// The shard serves no requests, because its copy of the source is not complete.
    Copying = 3,
}

/// The replicated state of a shard's part in a mirror.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorShard {
    /// The number of mirror steps that the shard has applied.
    #[prost(uint64, tag = 1)]
    pub serial: u64,
    /// The epoch of the last mirror step that the shard has applied.
    #[prost(uint64, tag = 2)]
    pub epoch: u64,
    /// The shard's [`ShardRole`], as its protobuf number.
    #[prost(enumeration = "ShardRole", tag = 3)]
    pub role: i32,
    /// The address of the primary cluster, which refusals pass on to clients. Empty if no address is known.
    #[prost(string, tag = 4)]
    pub primary: String,
    /// The shard's time when it got its role or its last cut.
    #[prost(uint64, tag = 5)]
    pub stamp_ms: u64,
    /// The shard has every write that the primary had acknowledged at this Unix time, in milliseconds.
    #[prost(uint64, tag = 6)]
    pub as_of_unix_ms: u64,
    /// How far the shard has followed the source's history, or `None` if not at all. The value is kept after a promotion.
    #[prost(message, optional, tag = 7)]
    pub position: Option<ShardCut>,
    /// The label of the last cut that it has applied, or [`BETWEEN_CUTS`].
    #[prost(uint64, tag = 8)]
    pub label: u64,
    /// The cursor at which the shard's initial copy continues. `None` means that the shard has all items.
    #[prost(bytes = "bytes", optional, tag = 9)]
    pub cursor: Option<Bytes>,
    /// The cut whose changes are staged.
    #[prost(message, optional, tag = 10)]
    pub staged: Option<ShardCut>,
    /// The label of that cut.
    #[prost(uint64, tag = 11)]
    pub staged_label: u64,
    /// The number of the first staged page.
    #[prost(uint64, tag = 12)]
    pub first_page: u64,
    /// The number of the next page that will be staged.
    #[prost(uint64, tag = 13)]
    pub next_page: u64,
    /// The end of its own history when it was last promoted. Watch tokens from before that position are no longer valid.
    #[prost(uint64, tag = 14)]
    pub opened_at: u64,
    /// The shard's revision after the last promotion that may have lost appends. No stream shows a lower generation.
    #[prost(uint64, tag = 15)]
    pub generation_min: u64,
    /// The fingerprint of the shard's own history up to `opened_at`.
    #[prost(fixed64, tag = 16)]
    pub opened_fingerprint: u64,
    /// The shard's time when it last learned that writes which it had acknowledged may be lost, or 0. No session's answer from before then
    /// is repeated.
    #[prost(uint64, tag = 17)]
    pub disowned_ms: u64,
    /// Whether a patch has not found the value that it changes. The shard then differs from its source until it gets a new role.
    #[prost(bool, tag = 19)]
    pub has_diverged: bool,
    /// Whether `staged` covers exactly the staged changes, so that a later cut can add to them.
    #[prost(bool, tag = 18)]
    pub is_resumable: bool,
    /// Set while the staged pages replace all data of the shard.
    #[prost(message, optional, boxed, tag = 30)]
    pub recopy: Option<Box<Recopy>>,
}

/// How far a shard has staged a new copy of its source (`docs/rfd/0062-mirrors-that-fall-behind.md`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Recopy {
    /// The cursor in the shard's own items. `None` once the deletions of all these items are staged.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub deletions: Option<Bytes>,
    /// The cursor in the source's items. `None` once all these items are staged.
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub items: Option<Bytes>,
}

/// What a mirror tells the leader of a source's shard with each read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MirrorReader {
    /// Distinguishes the mirrors of one source.
    #[prost(fixed64, tag = 1)]
    pub id: u64,
    /// The end of the history that the mirror's data has. The shard keeps the proof that it continues this position.
    #[prost(message, optional, tag = 2)]
    pub applied: Option<Seen>,
    /// The end of the cut that the mirror stages. The shard keeps that proof too, because the mirror may apply the cut without a further read.
    #[prost(message, optional, tag = 3)]
    pub cut: Option<Seen>,
    /// Whether the mirror is paired and makes progress, so that writers should wait for it.
    #[prost(bool, tag = 4)]
    pub is_awaited: bool,
}

impl MirrorReader {
    /// The id under which a source keeps the proofs of this mirror. From the top, the id has a hash of the user in 32 bits, the mirror's
    /// own id, and a bit for the user of the paired mirror.
    #[must_use]
    pub fn id_for(&self, user: &str, is_paired: bool) -> u64 {
        let mix = |hash: u32, byte: u8| hash.wrapping_mul(257).wrapping_add(byte.into());
        let own = (self.id << 1 | u64::from(is_paired)) & u64::from(u32::MAX);
        u64::from(user.bytes().fold(0, mix)) << 32 | own
    }

    /// The hash of the user in an id from [`Self::id_for`].
    #[must_use]
    pub fn user_of(id: u64) -> u64 {
        id >> 32
    }
}

impl MirrorShard {
    /// Whether the shard lacks items that its source has had all along, because a copy is incomplete or is being applied.
    #[must_use]
    pub fn lacks_items(&self) -> bool {
        self.role() == ShardRole::Copying || self.recopy.is_some() && self.label == BETWEEN_CUTS
    }

    /// The end of the shard's own history when the shard was last promoted.
    #[must_use]
    pub fn opened(&self) -> Seen {
        Seen { position: self.opened_at, fingerprint: self.opened_fingerprint }
    }

    /// The answer to a request that only a primary serves, without an outcome.
    #[must_use]
    pub fn refusal(&self) -> Refusal {
        Refusal::of(Cause::not_primary(&self.primary))
    }
}

/// The record of the whole cluster's part in a mirror, as the first shard keeps it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredRecord {
    /// The version of the record, which rises with each change. 0 means that no record is stored.
    #[prost(uint64, tag = 1)]
    pub epoch: u64,
    /// The encoded record. Shards store these bytes without interpreting them.
    #[prost(bytes = "bytes", tag = 2)]
    pub content: Bytes,
}

/// A read of a shard's part in a mirror. Its answer is a [`MirrorAnswer`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MirrorRead {
    /// Whether the read waits until a fenced shard has no lock, and no key that had expired at the fence.
    #[prost(bool, tag = 1)]
    pub settled: bool,
}

/// Answers a [`MirrorRead`] and a [`MirrorStep`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorAnswer {
    /// The state of the shard.
    #[prost(message, required, tag = 1)]
    pub shard: MirrorShard,
    /// The cluster's mirror record. Only a read of the first shard returns the record.
    #[prost(message, required, tag = 2)]
    pub record: StoredRecord,
    /// Whether the step took effect.
    #[prost(bool, tag = 3)]
    pub is_applied: bool,
    /// A lower bound on the milliseconds since the shard got its role or its last cut.
    #[prost(uint64, tag = 4)]
    pub age_ms: u64,
    /// An upper bound by monotonic clocks on the age of the shard's data, in milliseconds. In a primary, it bounds the time since the shard
    /// opened. `None` if the leader has no such bound, as after its start.
    #[prost(uint64, optional, tag = 5)]
    pub age_ms_max: Option<u64>,
    /// The newest position in the shard's own history.
    #[prost(uint64, tag = 6)]
    pub history_end: u64,
    /// The part of that history which the shard would keep in the first second of a lack of room.
    #[prost(uint64, tag = 7)]
    pub history_safe_bytes: u64,
    /// The size that the history may reach however much the other shards record.
    #[prost(uint64, tag = 8)]
    pub history_share_bytes: u64,
}

/// One step of a mirror in a shard. The step takes effect only if its serial equals the shard's, and no step of a later epoch came before.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorStep {
    /// As in [`MirrorShard`]. For a record: the epoch of the one that it replaces.
    #[prost(uint64, tag = 1)]
    pub serial: u64,
    /// The epoch of the record that the sender has written. It is also the label of what the step stages.
    #[prost(uint64, tag = 2)]
    pub epoch: u64,
    #[prost(oneof = "MirrorAction", tags = "3, 4, 5, 6, 7")]
    pub action: Option<MirrorAction>,
}

/// What a [`MirrorStep`] does.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum MirrorAction {
    /// Replaces the content of the record.
    #[prost(bytes = "bytes", tag = 3)]
    Record(Bytes),
    /// Sets the role. Nothing may be staged.
    #[prost(message, tag = 4)]
    Role(NewRole),
    /// Applies changes to a shard that is being copied.
    #[prost(message, tag = 5)]
    Load(MirrorPage),
    /// Keeps changes of a cut for later.
    #[prost(message, tag = 6)]
    Stage(MirrorPage),
    /// Takes the first staged page. It is applied if it has this label, and dropped otherwise.
    #[prost(message, tag = 7)]
    Apply(CompleteCut),
}

/// A change of a shard's role.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NewRole {
    #[prost(enumeration = "ShardRole", tag = 1)]
    pub role: i32,
    /// The new value of [`MirrorShard::primary`].
    #[prost(string, tag = 2)]
    pub primary: String,
    /// The new value of [`MirrorShard::as_of_unix_ms`].
    #[prost(uint64, tag = 3)]
    pub as_of_unix_ms: u64,
    /// If the shard becomes a mirror: the position in the source's history from which the shard continues.
    #[prost(uint64, optional, tag = 4)]
    pub position: Option<u64>,
    /// For a promotion: the clock for its [jump of versions](crate::version_floor).
    #[prost(uint64, tag = 5)]
    pub floor: u64,
    /// For a promotion: how long the shard records for the old primary without a read.
    #[prost(uint64, tag = 6)]
    pub keep_ms: u64,
    /// The fingerprint of the source's history up to `position`.
    #[prost(fixed64, tag = 7)]
    pub fingerprint: u64,
    /// Whether another cluster was promoted in this one's place, and may lack writes that this shard has acknowledged.
    #[prost(bool, tag = 8)]
    pub is_superseded: bool,
    /// If the shard is superseded: the other cluster opened at most this many milliseconds before the shard confirmed its previous role.
    #[prost(uint64, optional, tag = 9)]
    pub superseded_ms: Option<u64>,
}

/// Changes of the source, in order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorPage {
    /// The changes. Each change carries a time to live instead of a deadline.
    #[prost(message, repeated, tag = 1)]
    pub changes: Vec<Change>,
    /// The cut that the changes belong to. During the initial copy, the position that the changes reach.
    #[prost(message, optional, tag = 2)]
    pub position: Option<ShardCut>,
    /// During the initial copy, the cursor at which the next page continues.
    #[prost(bytes = "bytes", optional, tag = 3)]
    pub cursor: Option<Bytes>,
    /// Whether this staged page continues whatever the shard has staged, and `position` covers exactly the changes up to its end.
    #[prost(bool, tag = 4)]
    pub is_resumable: bool,
    /// If this staged page is a part of a new copy: how far the copy is after the page.
    #[prost(message, optional, boxed, tag = 30)]
    pub recopy: Option<Box<Recopy>>,
}

/// A cut that all shards have staged.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CompleteCut {
    /// The label that identifies the cut. 0 means that no cut is complete.
    #[prost(uint64, tag = 1)]
    pub label: u64,
    /// The Unix time in milliseconds at which the mirror requested the cut.
    #[prost(uint64, tag = 2)]
    pub as_of_unix_ms: u64,
    /// The cut was taken at least this many milliseconds after all shards had confirmed their previous cut or role.
    #[prost(uint64, tag = 3)]
    pub pause_ms: u64,
}

/// Tells an old primary that its mirror was promoted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Promotion {
    /// The promoted cluster.
    #[prost(message, required, tag = 1)]
    pub origin: Origin,
    /// The content of that cluster's [`StoredRecord`].
    #[prost(bytes = "bytes", tag = 2)]
    pub record: Bytes,
}

/// Asks a primary for the [`MirrorProgress`] in one shard.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MirrorProgressRead {}

/// How far the paired mirror has followed a shard of its primary.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorProgress {
    /// Whether the primary has a mirror.
    #[prost(bool, tag = 1)]
    pub has_mirror: bool,
    /// The mirror no longer needs the shard's history up to this position. 0 if the mirror does not answer.
    #[prost(uint64, tag = 2)]
    pub position: u64,
    /// Why the mirror is held up, for people.
    #[prost(string, optional, tag = 3)]
    pub problem: Option<String>,
    /// Whether the mirror continues only after a command.
    #[prost(bool, tag = 4)]
    pub is_halted: bool,
}

impl MirrorStep {
    /// Decodes a step. `None`: it is malformed, or has more than [`LOAD_CHANGES_MAX`] changes.
    #[must_use]
    pub fn decode_bounded(bytes: Bytes) -> Option<Self> {
        #[derive(Message)]
        struct Outline {
            #[prost(message, required, tag = 5)]
            load: Counted,
            #[prost(message, required, tag = 6)]
            stage: Counted,
        }

        #[derive(Message)]
        struct Counted {
            #[prost(message, repeated, tag = 1)]
            changes: Vec<()>,
        }

        let Outline { load, stage } = Outline::decode(bytes.clone()).ok()?;
        (load.changes.len() + stage.changes.len() <= LOAD_CHANGES_MAX)
            .then(|| Self::decode(bytes).ok())?
    }

    /// The changes that this step loads or stages. Other steps have no changes.
    #[must_use]
    pub fn changes(&self) -> &[Change] {
        match &self.action {
            Some(MirrorAction::Load(page) | MirrorAction::Stage(page)) => &page.changes,
            _ => &[],
        }
    }

    /// The sizes of those that need room. A staged page frees its room when it is applied.
    pub fn stored_bytes(&self) -> impl Iterator<Item = usize> {
        let stored = self.changes().iter().filter(|change| change.needs_room());
        stored.map(Change::stored_bytes)
    }
}

impl Change {
    /// Whether the change has a kind, a key and a version that a mirror can apply.
    #[must_use]
    pub fn is_mirrored(&self) -> bool {
        let is_name = (1..=KEY_BYTES_MAX).contains(&self.key.len());
        self.version < MIRRORED_VERSION_LIMIT
            && match ChangeKind::try_from(self.kind) {
                Ok(ChangeKind::Put) => is_name && self.version > 0,
                Ok(ChangeKind::Patch) => is_name && self.version > 0 && self.patch().is_some(),
                Ok(ChangeKind::Delete | ChangeKind::Expire) => is_name,
                Ok(ChangeKind::Answer) => self.key.len() <= 2 * KEY_BYTES_MAX,
                Ok(kind) => kind.is_of_stream() && is_name && self.key != MARKS_STREAM,
                Err(_) => false,
            }
    }
}
