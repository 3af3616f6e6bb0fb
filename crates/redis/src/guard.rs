//! The checks of open trees and journals, by name. A simulation can remove one and show that its absence is noticed. In a build without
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
