//! Changes of a large string that leave the string itself, their *base*, untouched.
//!
//! The changed blocks form a digital search tree: each node has one block, and the digits of a block's number lead to that node. A clone
//! shares the tree, and a write copies only the nodes on its path. A slot of the buffer can therefore keep the earlier state for an undo.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

const BLOCK_BYTES: usize = 256;
const CHILDREN: usize = 8;

/// Every method needs the same base. The edited value is never shorter than its base, and zeros follow the base.
#[derive(Clone, Debug)]
pub(crate) struct Edits {
    root: Option<Arc<Block>>,
    /// The length of the edited value.
    pub(crate) len: usize,
    /// The bytes of the base that lie in changed blocks.
    pub(crate) covered_bytes: usize,
}

#[derive(Clone, Debug)]
struct Block {
    number: usize,
    bytes: [u8; BLOCK_BYTES],
    children: [Option<Arc<Block>>; CHILDREN],
}

impl Edits {
    /// No change.
    pub(crate) fn new(base: &[u8]) -> Self {
        Self { root: None, len: base.len(), covered_bytes: 0 }
    }

    /// A part of the edited value. It shares the memory of a base without changes.
    pub(crate) fn read(&self, base: &Bytes, range: Range<usize>) -> Bytes {
        if self.root.is_none() && range.end <= base.len() {
            return base.slice(range);
        }
        let mut part = vec![0; range.len()];
        self.copy_to(base, range.start, &mut part);
        part.into()
    }

    /// Fills `out` with the bytes at an offset. Zeros follow the value.
    pub(crate) fn copy_to(&self, base: &[u8], offset: usize, out: &mut [u8]) {
        for (number, inner, outer) in parts(offset, out.len()) {
            match self.find(number) {
                Some(block) => out[outer].copy_from_slice(&block[inner]),
                None => _ = copy_padded(base, offset + outer.start, &mut out[outer]),
            }
        }
    }

    /// Overwrites the bytes at an offset. A shorter value is first extended with zeros.
    pub(crate) fn write(&mut self, base: &[u8], offset: usize, bytes: &[u8]) {
        self.len = self.len.max(offset + bytes.len());
        for (number, inner, outer) in parts(offset, bytes.len()) {
            self.block_mut(base, number)[inner].copy_from_slice(&bytes[outer]);
        }
    }

    /// The bytes that turn the base, extended with zeros, into the edited value, each with its offset.
    pub(crate) fn splices(&self, base: &[u8]) -> Vec<(usize, Bytes)> {
        let (mut blocks, mut visited) = (Vec::from_iter(self.root.as_deref()), 0);
        while let Some(&block) = blocks.get(visited) {
            blocks.extend(block.children.iter().filter_map(Option::as_deref));
            visited += 1;
        }
        blocks.sort_unstable_by_key(|block| block.number);
        let (mut splices, mut old) = (Vec::<(usize, Vec<u8>)>::new(), [0; BLOCK_BYTES]);
        for Block { number, bytes, .. } in blocks {
            copy_padded(base, number * BLOCK_BYTES, &mut old);
            let differs = |at: &usize| old[*at] != bytes[*at];
            let Some(first) = (0..BLOCK_BYTES).find(differs) else { continue };
            let changed = &bytes[first..=(first..BLOCK_BYTES).rfind(differs).unwrap_or(first)];
            let offset = number * BLOCK_BYTES + first;
            match splices.last_mut().filter(|(start, it)| start + it.len() == offset) {
                Some((_, joined)) => joined.extend_from_slice(changed),
                None => splices.push((offset, changed.to_vec())),
            }
        }
        splices.into_iter().map(|(offset, bytes)| (offset, bytes.into())).collect()
    }

    fn find(&self, number: usize) -> Option<&[u8; BLOCK_BYTES]> {
        let (mut block, mut digits) = (self.root.as_deref()?, number);
        while block.number != number {
            block = block.children[digits % CHILDREN].as_deref()?;
            digits /= CHILDREN;
        }
        Some(&block.bytes)
    }

    fn block_mut(&mut self, base: &[u8], number: usize) -> &mut [u8; BLOCK_BYTES] {
        let (mut link, mut digits) = (&mut self.root, number);
        loop {
            let block = Arc::make_mut(link.get_or_insert_with(|| {
                let mut bytes = [0; BLOCK_BYTES];
                self.covered_bytes += copy_padded(base, number * BLOCK_BYTES, &mut bytes);
                Arc::new(Block { number, bytes, children: Default::default() })
            }));
            if block.number == number {
                return &mut block.bytes;
            }
            link = &mut block.children[digits % CHILDREN];
            digits /= CHILDREN;
        }
    }
}

/// Divides `len` bytes at an offset among blocks: the number of each block, and the place of its part in the block and in those bytes.
fn parts(offset: usize, len: usize) -> impl Iterator<Item = (usize, Range<usize>, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let (number, start) = ((offset + done) / BLOCK_BYTES, (offset + done) % BLOCK_BYTES);
        let size = (BLOCK_BYTES - start).min(len - done);
        done += size;
        (size > 0).then(|| (number, start..start + size, done - size..done))
    })
}

/// Fills `out` with the bytes of `base` at an offset, followed by zeros. Returns the number of bytes that `base` had.
fn copy_padded(base: &[u8], offset: usize, out: &mut [u8]) -> usize {
    let rest = base.get(offset..).unwrap_or_default();
    let (copied, zeros) = out.split_at_mut(rest.len().min(out.len()));
    copied.copy_from_slice(&rest[..copied.len()]);
    zeros.fill(0);
    copied.len()
}
