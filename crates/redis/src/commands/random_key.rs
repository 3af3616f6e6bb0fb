//! `RANDOMKEY`. The engines list keys in order, but cannot find a key by its position.
//!
//! The command therefore treats the names as a trie. It extends a prefix by a random one of the bytes that follow that prefix, until few
//! names remain. That takes a bounded number of short listings for each byte. Every key can be chosen, but not with equal probability.

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::keys::NAME_BYTES_MAX;

use crate::db::Db;
use crate::error::Result;
use crate::reply::Reply;

/// Among fewer keys than this, the choice is uniform.
const UNIFORM_KEYS: usize = 128;
/// A branch with this many keys is large, and its keys are not counted.
const LARGE_KEYS: usize = 8;
/// The number of keys that a large branch is assumed to have.
const LARGE_WEIGHT: usize = 64;
/// The most branches that are compared for one byte.
const BRANCHES_MAX: usize = 16;
const LISTING_KEYS_MAX: usize = 1024;

/// The names that have their first `depth` bytes in common.
struct Branch {
    depth: usize,
    /// The first names in ascending order. These are all names, unless the branch is large.
    names: Vec<Bytes>,
    is_large: bool,
}

pub(super) fn randomkey(db: &mut Db<'_>, _: &[Bytes]) -> Result<Reply> {
    let mut branches = Vec::new();
    for prefix in db.readable_prefixes() {
        let names = first_names(db, &prefix, None, UNIFORM_KEYS)?;
        branches.push(Branch { depth: prefix.len(), is_large: names.len() == UNIFORM_KEYS, names });
    }
    while let Some(branch) = choose(db, branches) {
        if !branch.is_large || branch.depth >= NAME_BYTES_MAX {
            return Ok(Reply::Bulk(db.random().pick(&branch.names)));
        }
        branches = branch.divide(db)?;
    }
    Ok(Reply::Null)
}

impl Branch {
    /// The branch of the first name. `names` has at least [`LARGE_KEYS`] names, or all that may belong to the branch.
    fn of_first(names: &[Bytes], depth: usize) -> Self {
        let is_within = |name: &&Bytes| name.get(..depth) == names[0].get(..depth);
        let names = Vec::from_iter(names.iter().take_while(is_within).cloned());
        Self { depth, is_large: names.len() >= LARGE_KEYS, names }
    }

    /// The branches of a large branch. If there are too many, a random byte decides which are returned.
    fn divide(&self, db: &mut Db<'_>) -> Result<Vec<Self>> {
        let (prefix, rest) = self.names[0].split_at(self.depth);
        let first = Self::of_first(&self.names, self.depth + 1);
        let lowest = rest.first().map_or(0, |byte| usize::from(*byte) + 1);
        let (middle, mut branches) = (db.random().index(256).max(lowest), Vec::new());
        Self::find(db, prefix, middle..256, &mut branches)?;
        if branches.len() < BRANCHES_MAX {
            branches.push(first);
        }
        Self::find(db, prefix, lowest..middle, &mut branches).map(|()| branches)
    }

    /// Adds the branches in which one of these bytes follows the prefix.
    fn find(
        db: &mut Db<'_>,
        prefix: &[u8],
        mut bytes: Range<usize>,
        branches: &mut Vec<Self>,
    ) -> Result<()> {
        while !bytes.is_empty() && branches.len() < BRANCHES_MAX {
            // The greatest name that precedes the wanted branches.
            let mut after = prefix.to_vec();
            if let Ok(previous) = u8::try_from(bytes.start.wrapping_sub(1)) {
                after.push(previous);
                after.resize(NAME_BYTES_MAX, u8::MAX);
            }
            let names = first_names(db, prefix, Some(after.into()), LARGE_KEYS)?;
            let byte = names.first().map(|name| usize::from(name[prefix.len()]));
            let Some(byte) = byte.filter(|byte| bytes.contains(byte)) else { break };
            branches.push(Self::of_first(&names, prefix.len() + 1));
            bytes.start = byte + 1;
        }
        Ok(())
    }

    fn weight(&self) -> usize {
        if self.is_large { LARGE_WEIGHT } else { self.names.len() }
    }
}

/// Chooses a branch in proportion to its weight. `None`: all branches are empty.
fn choose(db: &mut Db<'_>, branches: Vec<Branch>) -> Option<Branch> {
    let total: usize = branches.iter().map(Branch::weight).sum();
    let (drawn, mut passed) = (db.random().index(total.max(1)), 0);
    branches.into_iter().find(|branch| {
        passed += branch.weight();
        passed > drawn
    })
}

/// Lists `count` names if so many exist. The listings grow while they meet deleted or expired keys.
fn first_names(
    db: &mut Db<'_>,
    prefix: &[u8],
    mut after: Option<Bytes>,
    count: usize,
) -> Result<Vec<Bytes>> {
    let (mut names, mut limit) = (Vec::new(), count);
    loop {
        let listing = db.names(prefix, after.as_deref(), limit)?;
        names.extend(listing.keys.into_iter().take(count - names.len()));
        (after, limit) = (listing.resume_after, LISTING_KEYS_MAX.min(2 * limit));
        if after.is_none() || names.len() == count {
            return Ok(names);
        }
    }
}
