//! The checks of open trees, journals and client tracking, by name. A simulation can remove one and show that its absence is noticed. In a build without
//! debug assertions, such as a release, every guard is in place.

/// A check that can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeGuard {
    /// A command takes an open tree to the version that the tree's key names.
    OpenTreesFollowTheirKeys,
    /// A journal that differs from its checksum is damaged.
    JournalsAreChecked,
    /// The journal says when a page has been stored, so that no leader applies the page's earlier edits again.
    StoredPagesVoidTheirEdits,
    /// A tree with a journal that shrinks to one page leaves its keys to the sweeper.
    JournalsAreSwept,
    /// Beyond their bounds, journals do not grow.
    JournalsAreBounded,
}

/// A rule of client tracking that can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrackingGuard {
    /// A key that has changed while its read was under way is invalidated after the reply.
    ReadsNoticeChanges,
    /// The reply to a write waits until the feed has reached the write.
    WritesAwaitTheFeed,
    /// A feed that may have missed changes invalidates everything.
    GapsInvalidate,
}
