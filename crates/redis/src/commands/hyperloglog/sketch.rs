//! The registers of a HyperLogLog, with the hash, the estimator and the format of Redis. A value can therefore move between the servers.
//!
//! ```text
//!   header   `HYLL`, the encoding, 3 zeros, and a cached count of 64 bits (little-endian), whose highest bit marks it as stale
//!   dense    16,384 registers of 6 bits, beginning at the lowest bit of each byte
//!   sparse   runs that cover exactly 16,384 registers:   00nnnnnn            n + 1 zeros
//!                                                        01nnnnnn nnnnnnnn   n + 1 zeros
//!                                                        1vvvvvnn            n + 1 registers with the value v + 1
//! ```

use crate::error::{Error, Result};

const INDEX_BITS: usize = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// A register has the highest rank of its elements. The rank is the position of the lowest 1 in these bits of the hash.
const RANK_BITS: usize = 64 - INDEX_BITS;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// The default of Redis's setting `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;
/// A value with so many bytes of registers stores its count. Fewer registers are counted in about a microsecond.
const COUNTED_BYTES_MIN: usize = 256;

/// What two neighbouring dense registers add to the sums of the estimator, by their 12 bits. A register with a rank from 1 to
/// [`WEIGHED_RANK_MAX`] adds 2^-rank in fixed point, an empty register adds [`EMPTY_WEIGHT`], and any other sets [`UNWEIGHED`].
static PAIR_WEIGHTS: [u64; 1 << 12] = {
    const fn weight(rank: usize) -> u64 {
        if rank == 0 { EMPTY_WEIGHT } else { 1 << (WEIGHED_RANK_MAX - rank) }
    }
    let (mut weights, mut bits) = ([UNWEIGHED; 1 << 12], 0);
    while bits < weights.len() {
        if bits & 0x3f <= WEIGHED_RANK_MAX && bits >> 6 <= WEIGHED_RANK_MAX {
            weights[bits] = weight(bits & 0x3f) + weight(bits >> 6);
        }
        bits += 1;
    }
    weights
};
const WEIGHED_RANK_MAX: usize = 32;
const EMPTY_WEIGHT: u64 = 1 << (WEIGHED_RANK_MAX + INDEX_BITS);
const UNWEIGHED: u64 = 1 << 63;

const INVALID: Error = Error::of("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: Error = Error::of("INVALIDOBJ Corrupted HLL object detected");

pub(super) enum Sketch {
    /// The index and the rank of each register that is not zero, in ascending order.
    Sparse(Vec<(usize, u8)>),
    /// The registers as they are stored.
    Dense(Vec<u8>),
}

/// The count that is stored in a value, unless that count is stale.
pub(super) fn cached_count(value: &[u8]) -> Result<Option<i64>> {
    split(value).map(|(_, count, _)| (count >= 0).then_some(count))
}

impl Sketch {
    pub(super) const EMPTY: Self = Self::Sparse(Vec::new());

    pub(super) fn decode(value: &[u8]) -> Result<Self> {
        match split(value)? {
            (DENSE, _, body) => Ok(Self::Dense(body.into())),
            (_, _, body) => decode_runs(body).map(Self::Sparse).ok_or(CORRUPT),
        }
    }

    pub(super) fn encode(mut self) -> Vec<u8> {
        let with_header = |encoding: u8, body: &[u8]| {
            let count = if body.len() < COUNTED_BYTES_MIN { i64::MIN } else { self.count() };
            [b"HYLL", &[encoding, 0, 0, 0][..], &count.to_le_bytes(), body].concat()
        };
        match &self {
            Self::Dense(body) => with_header(DENSE, body),
            Self::Sparse(registers) => {
                let value = with_header(SPARSE, &encode_runs(registers));
                if value.len() <= SPARSE_BYTES_MAX {
                    return value;
                }
                self.make_dense();
                self.encode()
            }
        }
    }

    /// Returns whether a register has changed.
    #[expect(clippy::cast_possible_truncation, reason = "an index has 14 bits, and a rank 6")]
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() + 1;
        self.raise(hash as usize % REGISTERS, rank as u8)
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if matches!(other, Self::Dense(_)) {
            self.make_dense();
        }
        match (&mut *self, other) {
            (Self::Dense(own), Self::Dense(other)) => merge_dense(own, other),
            _ => other.visit(|index, rank| _ = self.raise(index, rank)),
        }
    }

    /// Ertl's improved estimator, which needs no correction for small or large counts.
    #[expect(clippy::cast_possible_truncation, reason = "only a forged value saturates")]
    pub(super) fn count(&self) -> i64 {
        let quickly = if let Self::Dense(body) = self { dense_sums(body) } else { None };
        let ((zeros, sum), all) = (quickly.unwrap_or_else(|| self.sums()), REGISTERS as f64);
        let alpha = std::f64::consts::LOG2_E / 2.0;
        (alpha * all * all / (sum + all * sigma(zeros / all))).round() as i64
    }

    /// The estimated time of one pass over the registers, in nanoseconds.
    pub(super) fn pass_work(&self) -> u64 {
        match self {
            Self::Sparse(registers) => 200 + 10 * registers.len() as u64,
            Self::Dense(_) => REGISTERS as u64 / 4,
        }
    }

    /// The estimated time for decoding or encoding, in nanoseconds.
    pub(super) fn coding_work(&self) -> u64 {
        match self {
            Self::Sparse(_) => self.pass_work(),
            Self::Dense(body) => body.len() as u64 / 16,
        }
    }

    /// The number of empty registers, and the sum of 2^-rank over the other registers.
    fn sums(&self) -> (f64, f64) {
        let (mut histogram, all) = ([0_u32; 64], REGISTERS as f64);
        self.visit(|_, rank| histogram[usize::from(rank)] += 1);
        let zeros = all - f64::from(histogram[1..].iter().sum::<u32>());
        let saturated = all * tau(1.0 - f64::from(histogram[RANK_BITS + 1]) / all);
        let ordinary = histogram[1..=RANK_BITS].iter();
        (zeros, ordinary.rfold(saturated, |sum, count| (sum + f64::from(*count)) / 2.0))
    }

    /// Visits the registers with their indexes. It may omit those that are zero.
    fn visit(&self, mut visit: impl FnMut(usize, u8)) {
        match self {
            Self::Sparse(registers) => registers.iter().for_each(|it| visit(it.0, it.1)),
            Self::Dense(body) => (0..REGISTERS).for_each(|index| visit(index, get(body, index))),
        }
    }

    fn raise(&mut self, index: usize, rank: u8) -> bool {
        if matches!(self, Self::Sparse(all) if rank > SPARSE_RANK_MAX || all.len() > SPARSE_BYTES_MAX)
        {
            self.make_dense();
        }
        match self {
            Self::Dense(body) if get(body, index) >= rank => return false,
            Self::Dense(body) => set(body, index, rank),
            Self::Sparse(registers) => match registers.binary_search_by_key(&index, |it| it.0) {
                Ok(at) if registers[at].1 >= rank => return false,
                Ok(at) => registers[at].1 = rank,
                Err(at) => registers.insert(at, (index, rank)),
            },
        }
        true
    }

    fn make_dense(&mut self) {
        if let Self::Sparse(registers) = self {
            let mut body = vec![0; DENSE_BYTES];
            registers.iter().for_each(|(index, rank)| set(&mut body, *index, *rank));
            *self = Self::Dense(body);
        }
    }
}

/// Returns the encoding, the cached count and the registers.
fn split(value: &[u8]) -> Result<(u8, i64, &[u8])> {
    match value.strip_prefix(b"HYLL").and_then(<[u8]>::split_first_chunk::<12>) {
        Some((&[encoding, _, _, _, count @ ..], body))
            if encoding == SPARSE || encoding == DENSE && body.len() == DENSE_BYTES =>
        {
            Ok((encoding, i64::from_le_bytes(count), body))
        }
        _ => Err(INVALID),
    }
}

/// Exactly what [`Sketch::sums`] returns. `None`: a register has a high rank, as happens after billions of elements.
fn dense_sums(body: &[u8]) -> Option<(f64, f64)> {
    let (mut total, mut flags) = (0_u64, 0);
    for &[low, middle, high] in body.as_chunks().0 {
        let bits = usize::from(low) | usize::from(middle) << 8 | usize::from(high) << 16;
        let (first, second) = (PAIR_WEIGHTS[bits & 0xfff], PAIR_WEIGHTS[bits >> 12]);
        (total, flags) = (total.wrapping_add(first).wrapping_add(second), flags | first | second);
    }
    let sum = (total % EMPTY_WEIGHT) as f64 / (1_u64 << WEIGHED_RANK_MAX) as f64;
    (flags & UNWEIGHED == 0).then_some(((total / EMPTY_WEIGHT) as f64, sum))
}

/// Raises each dense register to that of `other`, eight registers at a time.
fn merge_dense(body: &mut [u8], other: &[u8]) {
    /// The lowest bit of every second register.
    const LOWEST: u64 = 0x0010_0100_1001;
    let widen = |[a, b, c, d, e, f]: [u8; 6]| u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
    let maxima = |left: u64, right: u64| {
        let (left, right) = (left & (LOWEST * 0x3f), right & (LOWEST * 0x3f));
        // The bit above a register survives the subtraction if the left register is not smaller.
        let is_left = ((((left | LOWEST << 6) - right) >> 6) & LOWEST) * 0x3f;
        left & is_left | right & !is_left
    };
    for (own, other) in body.as_chunks_mut().0.iter_mut().zip(other.as_chunks().0) {
        let (left, right) = (widen(*own), widen(*other));
        let merged = maxima(left, right) | maxima(left >> 6, right >> 6) << 6;
        own.copy_from_slice(&merged.to_le_bytes()[..6]);
    }
}

/// Four dense registers share three bytes. Returns the offset of these bytes, their bits, and the place of the register in the bits.
fn locate(body: &[u8], index: usize) -> (usize, u32, usize) {
    let at = index / 4 * 3;
    (at, u32::from_le_bytes([body[at], body[at + 1], body[at + 2], 0]), index % 4 * 6)
}

fn get(body: &[u8], index: usize) -> u8 {
    let (_, bits, shift) = locate(body, index);
    (bits >> shift & 0x3f) as u8
}

fn set(body: &mut [u8], index: usize, rank: u8) {
    let (at, bits, shift) = locate(body, index);
    let bits = bits & !(0x3f << shift) | u32::from(rank) << shift;
    body[at..at + 3].copy_from_slice(&bits.to_le_bytes()[..3]);
}

fn decode_runs(mut body: &[u8]) -> Option<Vec<(usize, u8)>> {
    let (mut registers, mut next) = (Vec::new(), 0);
    while next < REGISTERS {
        let byte = *body.split_off_first()?;
        let last = next
            + usize::from(match byte >> 6 {
                0 => byte.into(),
                1 => u16::from_be_bytes([byte & 0x3f, *body.split_off_first()?]),
                _ => (byte & 3).into(),
            });
        if byte >= 0x80 {
            registers.extend((next..=last).map(|index| (index, (byte >> 2 & 0x1f) + 1)));
        }
        next = last + 1;
    }
    (next == REGISTERS && body.is_empty()).then_some(registers)
}

#[expect(clippy::cast_possible_truncation, reason = "the length of each run fits its field")]
fn encode_runs(registers: &[(usize, u8)]) -> Vec<u8> {
    let put_zeros = |body: &mut Vec<u8>, count: usize| match count {
        0 => {}
        1..=64 => body.push(count as u8 - 1),
        _ => body.extend((0x4000 | (count as u16 - 1)).to_be_bytes()),
    };
    let (mut body, mut next) = (Vec::new(), 0);
    let runs = registers.chunk_by(|left, right| (left.0 + 1, left.1) == *right);
    for run in runs.flat_map(|run| run.chunks(4)) {
        let (index, rank) = run[0];
        put_zeros(&mut body, index - next);
        body.push(0x80 | (rank - 1) << 2 | (run.len() as u8 - 1));
        next = index + run.len();
    }
    put_zeros(&mut body, REGISTERS - next);
    body
}

/// The estimator's term for the share `x` of empty registers: x + Σ x^(2^k) · 2^(k-1). A double notices no further terms.
fn sigma(x: f64) -> f64 {
    let powers = std::iter::successors(Some((x * x, 1.0)), |(it, by)| Some((it * it, by * 2.0)));
    powers.take(32).fold(x, |sum, (power, factor)| sum + power * factor)
}

/// The estimator's term for the share `x` of registers that are not saturated: (1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3.
fn tau(x: f64) -> f64 {
    let roots =
        std::iter::successors(Some((x.sqrt(), 0.5)), |(it, by)| Some((it.sqrt(), by / 2.0)));
    roots.take(32).fold(1.0 - x, |sum, (root, factor)| sum - (1.0 - root).powi(2) * factor) / 3.0
}

/// Appleby's MurmurHash64A, with the seed of Redis.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |number: u64| number.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(multiply(fold(hash)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A dense body that repeats these ranks.
    fn dense(ranks: &[u8]) -> Vec<u8> {
        let mut body = vec![0; DENSE_BYTES];
        (0..REGISTERS).for_each(|index| set(&mut body, index, ranks[index % ranks.len()]));
        body
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_quick_sums_are_exact(ranks in prop::collection::vec(0..=33_u8, 1..20)) {
            let expected = (!ranks.contains(&33)).then(|| Sketch::Dense(dense(&ranks)).sums());
            prop_assert_eq!(dense_sums(&dense(&ranks)), expected);
        }

        #[test]
        fn a_merge_takes_the_higher_ranks(pairs in prop::collection::vec([0..64_u8, 0..64], 1..99)) {
            let body_of = |rank: fn(&[u8; 2]) -> u8| dense(&Vec::from_iter(pairs.iter().map(rank)));
            let mut merged = body_of(|it| it[0]);
            merge_dense(&mut merged, &body_of(|it| it[1]));
            prop_assert!(merged == body_of(|it| it[0].max(it[1])));
        }
    }
}
