//! Pseudorandom numbers from a seed, for all crates of the workspace. This module is not part of the released interface.

/// The generator SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators", 2014).
///
/// A seed gives the same numbers on every machine. Simulations and the workloads of benchmarks depend on these numbers, so no
/// method may change its results. The numbers are predictable, and must not be used as secrets.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a separate stream for one part of a task, so that the parts do not change each other's choices.
    #[must_use]
    pub fn fork(&self, part: u64) -> Self {
        let mut child = self.clone();
        child.perturb(part.wrapping_mul(0xd6e8_feb8_6659_fd93));
        child.next();
        child
    }

    /// Makes all further numbers depend on these bits too.
    pub fn perturb(&mut self, bits: u64) {
        self.0 ^= bits;
    }

    /// Returns the next 64 bits.
    #[expect(clippy::should_implement_trait, reason = "the stream never ends")]
    #[inline]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        scramble(self.0)
    }

    /// Returns a number below `end`, as the remainder of a division.
    ///
    /// # Panics
    /// `end` is 0.
    #[inline]
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Returns a position in a slice of this length.
    ///
    /// # Panics
    /// `len` is 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("the number is below a usize")
    }

    /// Returns one of the items.
    ///
    /// # Panics
    /// The slice is empty.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())].clone()
    }

    /// Returns true with this probability, in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
        bytes
    }
}

/// The output function of the generator. It maps neighbouring numbers to unrelated ones, and no two numbers to the same.
#[must_use]
#[inline]
pub fn scramble(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_is_that_of_splitmix64() {
        let mut random = Random::new(0);
        let first = [random.next(), random.next(), random.next()];
        assert_eq!(first, [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4, 0x06c4_5d18_8009_454f]);
    }
}
