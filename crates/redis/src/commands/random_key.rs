//! `RANDOMKEY`. The engines list keys in order, but cannot find a key by its position.
//!
//! The command therefore treats the names as a trie, and descends into random branches until few names remain. It skips the bytes that
//! all names of a branch share, so it takes a few short listings for each fork, however long the names are. Every key can be chosen, but
//! not with equal probability.

use bytes::Bytes;
use ringfort_request::redis::keys::NAME_BYTES_MAX;

use crate::db::Db;
use crate::error::Result;
use crate::reply::Reply;

/// Among fewer keys than this, the choice is uniform.
const UNIFORM_KEYS: usize = 128;
/// A branch with this many keys is large, and its keys are not counted.
const LARGE_KEYS: usize = 8;
/// A small branch competes with so many keys that follow it, so a single key beside a large branch is rarely chosen.
const WINDOW_KEYS: usize = 64;
const LISTING_KEYS_MAX: usize = 1024;

/// The names that have their first `depth` bytes in common.
struct Branch {
    depth: usize,
    /// The first names in ascending order. These are all names, unless the branch is large.
    names: Vec<Bytes>,
    is_large: bool,
}

pub(super) fn randomkey(db: &mut Db<'_>, _: &[Bytes]) -> Result<Reply> {
    let has_many = db.store.stored_key_count(db.number()) >= Some(UNIFORM_KEYS as u64);
    let mut branches = Vec::new();
    for prefix in db.readable_prefixes() {
        let count = if has_many && prefix.is_empty() { LARGE_KEYS } else { UNIFORM_KEYS };
        let names = first_names(db, &prefix, None, count)?;
        branches.push(Branch { depth: prefix.len(), is_large: names.len() == count, names });
    }
    let Some(mut branch) = choose(db, branches) else { return Ok(Reply::Null) };
    while branch.is_large {
        branch = branch.narrow(db)?;
    }
    Ok(Reply::Bulk(db.random().pick(&branch.names)))
}

impl Branch {
    /// The branch of one name. `names` has the first [`LARGE_KEYS`] names of that branch, or all of them.
    fn around(name: &Bytes, names: &[Bytes], depth: usize) -> Self {
        let is_within = |other: &&Bytes| other.get(..depth) == name.get(..depth);
        let names = Vec::from_iter(names.iter().filter(is_within).cloned());
        Self { depth, is_large: names.len() >= LARGE_KEYS, names }
    }

    /// Chooses a part of a large branch.
    fn narrow(mut self, db: &mut Db<'_>) -> Result<Self> {
        let listed_fork = shared_len(&self.names[0], &self.names[self.names.len() - 1]);
        self.skip_shared_bytes(db, listed_fork)?;
        let prefix = self.names[0].slice(..self.depth);
        // If even the first few names differ in their next byte, the whole branch is probably small.
        if self.depth == listed_fork && self.names.len() < WINDOW_KEYS {
            extend(db, &prefix, &mut self.names)?;
            if self.names.len() < WINDOW_KEYS {
                return Ok(Self { is_large: false, ..self });
            }
        }
        let mut window = self.names_from_random_child(db, &prefix)?;
        let first = Self::around(&window[0], &window, self.depth + 1);
        if first.is_large {
            return Ok(first);
        }
        extend(db, &prefix, &mut window)?;
        if let missing @ 1.. = WINDOW_KEYS.saturating_sub(window.len()) {
            let start = window[0].clone();
            window.extend(
                first_names(db, &prefix, None, missing)?.into_iter().filter(|it| *it < start),
            );
        }
        Ok(Self::around(&db.random().pick(&window), &window, self.depth + 1))
    }

    /// Raises the depth to that of the first fork, which is at most `depth_max`.
    fn skip_shared_bytes(&mut self, db: &mut Db<'_>, mut depth_max: usize) -> Result<()> {
        let first = &self.names[0];
        for attempt in 0.. {
            // Most branches fork at once, or close to where their first names fork.
            let depth = match attempt {
                _ if self.depth == depth_max => break,
                0 => self.depth + 1,
                1 | 2 => depth_max,
                _ => (self.depth + 1).midpoint(depth_max),
            };
            match name_beyond(db, &first[..self.depth], &first[..depth])? {
                Some(other) => depth_max = shared_len(first, &other),
                None => self.depth = depth,
            }
        }
        Ok(())
    }

    /// Chooses one of the children with equal probabilities, and returns at least one name from that child on.
    ///
    /// Each attempt draws a next byte. If no name has that byte, the listing shows how far the gap reaches, which later attempts avoid.
    fn names_from_random_child(&self, db: &mut Db<'_>, prefix: &[u8]) -> Result<Vec<Bytes>> {
        let next_byte = |name: &Bytes| name.get(prefix.len()).copied();
        let lowest = next_byte(&self.names[0]);
        let mut bytes = Vec::from_iter((0..=u8::MAX).filter(|byte| Some(*byte) > lowest));
        // The additional index stands for the first child, whose names are known.
        while let Some(&byte) = bytes.get(db.random().index(bytes.len() + 1)) {
            let mut names = match byte.checked_sub(1) {
                Some(previous) => {
                    Vec::from_iter(name_beyond(db, prefix, &[prefix, &[previous]].concat())?)
                }
                None => first_names(db, prefix, Some(Bytes::copy_from_slice(prefix)), 1)?,
            };
            let found = names.first().and_then(next_byte);
            if found == Some(byte) {
                names.extend(first_names(db, prefix, names.last().cloned(), LARGE_KEYS - 1)?);
                return Ok(names);
            }
            bytes.retain(|other| *other < byte || found.is_some_and(|found| *other >= found));
        }
        Ok(self.names.clone())
    }
}

/// Chooses a branch in proportion to its listed names. `None`: all branches are empty.
fn choose(db: &mut Db<'_>, branches: Vec<Branch>) -> Option<Branch> {
    let total: usize = branches.iter().map(|branch| branch.names.len()).sum();
    let (drawn, mut passed) = (db.random().index(total.max(1)), 0);
    branches.into_iter().find(|branch| {
        passed += branch.names.len();
        passed > drawn
    })
}

/// Adds the following names with a prefix, until there are [`WINDOW_KEYS`] names.
fn extend(db: &mut Db<'_>, prefix: &[u8], names: &mut Vec<Bytes>) -> Result<()> {
    if let missing @ 1.. = WINDOW_KEYS.saturating_sub(names.len()) {
        names.extend(first_names(db, prefix, names.last().cloned(), missing)?);
    }
    Ok(())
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

/// The first name with a prefix that comes after all names which begin with `skipped`.
fn name_beyond(db: &mut Db<'_>, prefix: &[u8], skipped: &[u8]) -> Result<Option<Bytes>> {
    // The greatest name that begins with `skipped` is long, and a short part of that name is almost always enough.
    for len in [skipped.len() + 8, NAME_BYTES_MAX] {
        let mut after = skipped.to_vec();
        after.resize(len.max(skipped.len()), u8::MAX);
        let name = first_names(db, prefix, Some(after.into()), 1)?.pop();
        if name.as_ref().is_none_or(|name| !name.starts_with(skipped)) {
            return Ok(name);
        }
    }
    Ok(None)
}

fn shared_len(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}
