//! The keyed hash of the point table.
//!
//! XXH3-64 with a secret of this process, so that clients cannot choose keys that collide. XXH3
//! with a seed would mix the seed into a published secret. Here the whole secret of 192 bytes is
//! derived from a random 128-bit seed.

use ringfort_types::random::Random;
use xxhash_rust::xxh3::xxh3_64_with_secret;

const SECRET_BYTES: usize = 192;

/// Hashes keys. Each engine has one.
pub(crate) struct KeyHasher {
    secret: [u8; SECRET_BYTES],
}

impl KeyHasher {
    /// A hasher for a seed. The seed must be random and stay within the process.
    pub(crate) fn new(seed: u128) -> Self {
        let mut secret = [0; SECRET_BYTES];
        let seed = seed.to_le_bytes();
        let half = |at| u64::from_le_bytes(std::array::from_fn(|i| seed[at + i]));
        let (mut first, mut second) = (Random::new(half(0)), Random::new(half(8)));
        for (number, word) in secret.as_chunks_mut::<8>().0.iter_mut().enumerate() {
            // Both halves of the seed affect every word: the first generator's output changes the
            // state of the second.
            second.perturb(first.next().rotate_left(u32::try_from(number).unwrap_or_default()));
            word.copy_from_slice(&second.next().to_le_bytes());
        }
        Self { secret }
    }

    /// Returns the hash of a key.
    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_secret(key, &self.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_of_the_seed_changes_the_hash() {
        let base = KeyHasher::new(0).hash(b"key");
        for bit in 0..128 {
            assert_ne!(KeyHasher::new(1 << bit).hash(b"key"), base, "bit {bit}");
        }
    }
}
