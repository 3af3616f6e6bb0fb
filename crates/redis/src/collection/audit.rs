//! Checks stored trees, for tests.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::redis::keys::{self, CollectionHead, INTERNAL, NAMES};

use super::page::{Child, Page};
use super::pager::{ROOT, Root, checksum};

/// What is wrong with the collections of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// The keys whose trees are incomplete, break an invariant, or have another size than their key says.
    pub damaged: Vec<Bytes>,
    /// The pages that no key leads to.
    pub leaked: Vec<Bytes>,
}

/// Follows every collection to its pages. `all` has the Ringfort keys that have not expired, with their values.
pub fn audit(all: impl IntoIterator<Item = (Bytes, Bytes)>) -> Audit {
    let (mut unvisited, others): (BTreeMap<_, _>, _) =
        all.into_iter().partition(|(key, _)| keys::page_of(key).is_some());
    let mut damaged = Vec::new();
    for (key, value) in others {
        let Some((database, [NAMES, owner @ ..])) = keys::split(&key) else { continue };
        let Some(pages) = CollectionHead::decode(&value).and_then(|it| it.0.pages) else {
            continue;
        };
        let mut bytes = 0;
        let mut take = |number, expected| {
            let key =
                [keys::tag(database), vec![INTERNAL], keys::page_name(pages.id, number)].concat();
            let value = unvisited.remove(&key[..])?;
            bytes += (key.len() + value.len()) as u64;
            (checksum(&value) == expected).then_some(value)
        };
        if visit(owner, pages.checksum, &mut take).is_none() || bytes != pages.bytes {
            damaged.push(key);
        }
    }
    Audit { damaged, leaked: unvisited.into_keys().collect() }
}

/// `None`: the tree is damaged.
fn visit(
    owner: &[u8],
    checksum: u32,
    take: &mut dyn FnMut(u64, u32) -> Option<Bytes>,
) -> Option<()> {
    let value = take(ROOT, checksum)?;
    let root = Root::decode(&value).filter(|root| root.owner == owner)?;
    let mut pages = vec![Page::decode(root.level, root.entries, root.last_number).ok()?.0];
    while let Some(parent) = pages.pop() {
        for entry in parent.entries().filter(|_| parent.level > 0) {
            let Child { number, elements, checksum } = entry.child();
            let value = take(number, checksum).filter(|_| !parent.is_redundant())?;
            let entries = keys::page_content(&value)?.strip_prefix(&[parent.level - 1])?;
            let (page, counted) = Page::decode(parent.level - 1, entries, root.last_number).ok()?;
            pages.push((counted == elements).then_some(page)?);
        }
    }
    Some(())
}
