//! The difference between two values of a key. The log has that difference in place of a large value that has hardly changed.

use bytes::Bytes;
use ringfort_types::Version;

use super::Stored;

/// Values are compared in blocks of this size.
const BLOCK_BYTES: usize = 64;

/// Turns the value of one version into a new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Patch {
    /// The version that is changed.
    pub version: Version,
    /// The earlier value is first cut to this length, or extended with zeros.
    pub len: usize,
    /// The bytes that are then overwritten, each with its offset.
    pub splices: Vec<(usize, Bytes)>,
}

impl Patch {
    /// `None`: more than half of the value has changed, so the whole value is the better effect.
    #[must_use]
    pub fn between(old: &Stored, new: &Bytes) -> Option<Self> {
        let (mut splices, mut budget) = (Vec::<(usize, Bytes)>::new(), new.len() / 2);
        let old_blocks =
            old.value.chunks(BLOCK_BYTES).chain(std::iter::repeat(&[0; BLOCK_BYTES][..]));
        for (number, (before, after)) in old_blocks.zip(new.chunks(BLOCK_BYTES)).enumerate() {
            if !before.starts_with(after) {
                budget = budget.checked_sub(after.len())?;
                let offset = number * BLOCK_BYTES;
                let adjacent = splices.pop_if(|(start, bytes)| *start + bytes.len() == offset);
                let start = adjacent.map_or(offset, |(start, _)| start);
                splices.push((start, new.slice(start..offset + after.len())));
            }
        }
        Some(Self { version: old.version, len: new.len(), splices })
    }

    /// Returns the new value. `None`: a splice lies outside that value.
    #[must_use]
    pub fn apply(&self, old: &[u8]) -> Option<Bytes> {
        let mut value = Vec::with_capacity(self.len);
        value.extend_from_slice(&old[..old.len().min(self.len)]);
        value.resize(self.len, 0);
        for (offset, bytes) in &self.splices {
            value.get_mut(*offset..)?.get_mut(..bytes.len())?.copy_from_slice(bytes);
        }
        Some(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_has_only_the_changed_blocks() {
        let old = Stored { version: Version(7), due: None, value: vec![1; 1000].into() };
        let logged = |change: fn(&mut Vec<u8>)| {
            let mut new = old.value.to_vec();
            change(&mut new);
            let patch = Patch::between(&old, &new.clone().into())?;
            assert_eq!(patch.apply(&old.value).unwrap(), new);
            Some(Vec::from_iter(patch.splices.iter().map(|(at, bytes)| (*at, bytes.len()))))
        };
        assert_eq!(logged(|_| ()), Some(vec![]));
        assert_eq!(logged(|new| new.truncate(70)), Some(vec![]));
        assert_eq!(logged(|new| new[100..130].fill(2)), Some(vec![(64, 128)]));
        assert_eq!(
            logged(|new| new.extend([0; 9000].iter().chain(&[1]))),
            Some(vec![(960, 64), (9984, 17)])
        );
        assert_eq!(logged(|new| new[..600].fill(2)), None);
    }
}
