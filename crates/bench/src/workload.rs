//! Generates the operations of a workload.
//!
//! Each key has 16 bytes: [`PREFIX`] and a number. The prefix distinguishes the keys from those of users, so they can be removed.
//! Each value starts with its key, so that reads can verify it. The rest is a part of a random block, which cannot be compressed.

use std::cell::Cell;
use std::rc::Rc;

use ringfort_types::random::{Random, scramble};

use crate::arguments::{Arguments, Distribution, KEYS_MAX, Workload};

/// The length of a key in bytes.
pub(crate) const KEY_BYTES: usize = 16;
/// The prefix of all keys.
pub(crate) const PREFIX: &str = "_bench:";
/// The digits of a key's number, in ascending order of bytes.
const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const _: () = assert!(62_u64.pow(9) >= KEYS_MAX && PREFIX.len() + 9 == KEY_BYTES);
/// The number of different positions in the random block. The block is longer than the longest value by this many bytes.
const BLOCK_SLACK_BYTES: usize = 4096;
/// The keys in a listing of the workload `range`.
const RANGE_KEYS: u64 = 10;
/// The exponent of the Zipfian distribution, which is that of YCSB.
const ZIPF_EXPONENT: f64 = 0.99;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Put,
    Get,
    /// Reads a page of keys, from this key on.
    Scan,
    Delete,
    Increment,
    /// A transaction that writes two keys.
    Transfer,
}

impl Kind {
    /// All kinds, in the order of their numbers.
    pub(crate) const ALL: [Self; 6] =
        [Self::Put, Self::Get, Self::Scan, Self::Delete, Self::Increment, Self::Transfer];
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) kind: Kind,
    pub(crate) key: [u8; KEY_BYTES],
    /// The second key of a transfer, or the end of a range. Otherwise zeros.
    pub(crate) to: [u8; KEY_BYTES],
    /// The position in the random block from which the value is taken.
    window: usize,
}

impl Operation {
    /// The key before which a scan ends, if there is one.
    pub(crate) fn end(&self) -> Option<&[u8]> {
        (self.kind == Kind::Scan && self.to[0] != 0).then_some(&self.to)
    }

    /// A read of a key.
    pub(crate) fn get(number: u64) -> Self {
        Self { kind: Kind::Get, key: key_of(number), to: [0; KEY_BYTES], window: 0 }
    }
}

/// Generates and verifies values.
#[derive(Clone, Debug)]
pub(crate) struct Values {
    block: Vec<u8>,
    value_bytes: usize,
}

impl Values {
    pub(crate) fn new(value_bytes: usize, random: &mut Random) -> Self {
        let block =
            (0..value_bytes + BLOCK_SLACK_BYTES).map(|_| random.next().to_le_bytes()[0]).collect();
        Self { block, value_bytes }
    }

    /// The length of the values.
    pub(crate) fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// Appends the value of a put.
    pub(crate) fn write(&self, operation: &Operation, out: &mut Vec<u8>) {
        let head = self.value_bytes.min(KEY_BYTES);
        out.extend_from_slice(&operation.key[..head]);
        let rest = operation.window..operation.window + self.value_bytes - head;
        out.extend_from_slice(&self.block[rest]);
    }

    /// Whether the value belongs to the key.
    pub(crate) fn recognise(&self, key: &[u8; KEY_BYTES], value: &[u8]) -> bool {
        let head = self.value_bytes.min(KEY_BYTES);
        value.len() == self.value_bytes && value[..head] == key[..head]
    }
}

/// An iterator over operations.
#[derive(Debug)]
pub(crate) struct Operations {
    random: Random,
    keys: u64,
    source: Source,
    /// Scans have an end.
    has_ends: bool,
    /// Counts the generated operations.
    given: Rc<Cell<u64>>,
}

#[derive(Debug)]
enum Source {
    /// Each key once, in order. Contains the next key.
    Sequential(u64),
    /// Random keys without end. If a random number is below the threshold, the operation is a read.
    Random { read_threshold: f64, read: Kind, write: Kind, zipf: Option<Zipf> },
    /// Deletes of the keys that other generators have written.
    Removal(Vec<(Operations, u64)>),
}

impl Operations {
    /// The operations of the configured workload.
    pub(crate) fn new(arguments: &Arguments) -> Self {
        let (read_threshold, read, write) = match arguments.workload {
            Workload::Load => return Self::load(arguments),
            Workload::Put => (0.0, Kind::Get, Kind::Put),
            Workload::Get => (1.0, Kind::Get, Kind::Put),
            Workload::Mixed => (arguments.read_share, Kind::Get, Kind::Put),
            Workload::Scan | Workload::Range => (1.0, Kind::Scan, Kind::Put),
            Workload::Delete => (0.0, Kind::Get, Kind::Delete),
            Workload::Increment => (0.0, Kind::Get, Kind::Increment),
            Workload::Transfer => (0.0, Kind::Get, Kind::Transfer),
        };
        let zipf = (arguments.distribution == Distribution::Zipfian)
            .then(|| Zipf::new(arguments.keys, ZIPF_EXPONENT));
        Self {
            random: Random::new(arguments.seed ^ 0x6f70_6572),
            keys: arguments.keys,
            source: Source::Random { read_threshold, read, write, zipf },
            has_ends: arguments.workload == Workload::Range,
            given: Rc::default(),
        }
    }

    /// One put of each key, in order.
    pub(crate) fn load(arguments: &Arguments) -> Self {
        Self {
            random: Random::new(arguments.seed ^ 0x6c6f_6164),
            keys: arguments.keys,
            source: Source::Sequential(0),
            has_ends: false,
            given: Rc::default(),
        }
    }

    /// One delete of each key that may have been written by `loaded` operations of loading and `sent` operations of the run. They
    /// are generated again, so that millions of keys need not be stored.
    pub(crate) fn removal(arguments: &Arguments, loaded: u64, sent: u64) -> Self {
        let mut written = Vec::new();
        if loaded.max(sent) >= arguments.keys || arguments.workload == Workload::Transfer {
            written.push((Self::load(arguments), arguments.keys));
        } else {
            written.push((Self::load(arguments), loaded));
            written.push((Self::new(arguments), sent));
        }
        let source = Source::Removal(written);
        Self {
            random: Random::new(0),
            keys: arguments.keys,
            source,
            has_ends: false,
            given: Rc::default(),
        }
    }

    /// Adds a counter of generated operations.
    pub(crate) fn counted_by(self, given: &Rc<Cell<u64>>) -> Self {
        Self { given: Rc::clone(given), ..self }
    }

    /// The next operation, or `None` at the end.
    pub(crate) fn next(&mut self) -> Option<Operation> {
        let operation = self.make()?;
        self.given.set(self.given.get() + 1);
        Some(operation)
    }

    fn make(&mut self) -> Option<Operation> {
        let (kind, number) = match &mut self.source {
            Source::Removal(written) => return next_removal(written),
            Source::Sequential(next) => {
                let number = *next;
                if number == self.keys {
                    return None;
                }
                *next += 1;
                (Kind::Put, number)
            }
            Source::Random { read_threshold, read, write, zipf } => {
                let reads = *read_threshold > 0.0 && fraction(&mut self.random) < *read_threshold;
                let number = match zipf {
                    None => uniform(&mut self.random, self.keys),
                    Some(zipf) => scramble(zipf.sample(&mut self.random)) % self.keys,
                };
                (if reads { *read } else { *write }, number)
            }
        };
        let window = match kind {
            Kind::Get | Kind::Scan | Kind::Delete | Kind::Increment | Kind::Transfer => 0,
            Kind::Put => (self.random.next() & 0xfff) as usize,
        };
        let to = match kind {
            Kind::Transfer => {
                key_of((number + 1 + uniform(&mut self.random, self.keys - 1)) % self.keys)
            }
            Kind::Scan if self.has_ends => key_of(number + RANGE_KEYS),
            _ => [0; KEY_BYTES],
        };
        Some(Operation { kind, key: key_of(number), to, window })
    }
}

const _: () = assert!(BLOCK_SLACK_BYTES > 0xfff);

/// The delete of the next key that was written.
fn next_removal(written: &mut Vec<(Operations, u64)>) -> Option<Operation> {
    while let Some((operations, left)) = written.last_mut() {
        while *left > 0 {
            *left -= 1;
            match operations.next() {
                Some(written @ Operation { kind: Kind::Put | Kind::Increment, .. }) => {
                    return Some(Operation { kind: Kind::Delete, window: 0, ..written });
                }
                Some(_) => {}
                None => break,
            }
        }
        written.pop();
    }
    None
}

/// The key with a number. Keys are ordered like their numbers.
pub(crate) fn key_of(mut number: u64) -> [u8; KEY_BYTES] {
    let mut key = [b'0'; KEY_BYTES];
    let (prefix, digits) = key.split_at_mut(PREFIX.len());
    prefix.copy_from_slice(PREFIX.as_bytes());
    for digit in digits.iter_mut().rev() {
        *digit = DIGITS[(number % 62) as usize];
        number /= 62;
    }
    key
}

/// Returns a random number below `end`, by Lemire's multiplication method, which needs no division. Its bias is negligible.
fn uniform(random: &mut Random, end: u64) -> u64 {
    let product = u128::from(random.next()) * u128::from(end);
    u64::try_from(product >> 64).unwrap_or(0)
}

/// Returns a random number from 0 (inclusive) to 1 (exclusive).
fn fraction(random: &mut Random) -> f64 {
    (random.next() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Generates Zipfian ranks by rejection-inversion (Hörmann, Derflinger: "Rejection-inversion to generate variates from monotone
/// discrete distributions", 1996). Memory and set-up time do not depend on the number of keys.
#[derive(Clone, Debug)]
struct Zipf {
    keys: f64,
    exponent: f64,
    integral_first: f64,
    integral_last: f64,
    shortcut: f64,
}

impl Zipf {
    fn new(keys: u64, exponent: f64) -> Self {
        let mut zipf = Self {
            keys: keys as f64,
            exponent,
            integral_first: 0.0,
            integral_last: 0.0,
            shortcut: 0.0,
        };
        zipf.integral_first = zipf.integral(1.5) - 1.0;
        zipf.integral_last = zipf.integral(zipf.keys + 0.5);
        zipf.shortcut = 2.0 - zipf.integral_inverse(zipf.integral(2.5) - zipf.density(2.0));
        zipf
    }

    /// A random rank from 0. Smaller ranks are more frequent.
    fn sample(&self, random: &mut Random) -> u64 {
        loop {
            let u =
                self.integral_last + fraction(random) * (self.integral_first - self.integral_last);
            let x = self.integral_inverse(u);
            let rank = x.round().clamp(1.0, self.keys);
            let accepted =
                rank - x <= self.shortcut || u >= self.integral(rank + 0.5) - self.density(rank);
            if accepted {
                // `rank` is an integer below the number of keys, which is below 2^54.
                #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
                return rank as u64 - 1;
            }
        }
    }

    fn density(&self, x: f64) -> f64 {
        (-self.exponent * x.ln()).exp()
    }

    fn integral(&self, x: f64) -> f64 {
        let log = x.ln();
        let t = (1.0 - self.exponent) * log;
        let ratio = if t.abs() > 1e-8 { t.exp_m1() / t } else { 1.0 };
        ratio * log
    }

    fn integral_inverse(&self, x: f64) -> f64 {
        let t = (x * (1.0 - self.exponent)).max(-1.0);
        let ratio = if t.abs() > 1e-8 { t.ln_1p() / t } else { 1.0 };
        (ratio * x).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_a_prefix_of_their_own_and_the_order_of_their_numbers() {
        assert_eq!(&key_of(0), b"_bench:000000000");
        assert_eq!(&key_of(61), b"_bench:00000000z");
        assert_eq!(&key_of(62), b"_bench:000000010");
        let numbers = [0, 9, 10, 35, 36, 61, 62, 3843, 3844, 1_234_567, KEYS_MAX - 1];
        assert!(numbers.is_sorted_by_key(|number| key_of(*number)));
    }

    /// Exactly the written keys are deleted, for each workload and at each point of a run.
    #[test]
    fn a_removal_reaches_every_key_that_was_written() {
        let mixed = ["--workload", "mixed", "--keys", "1000"];
        let zipfian = ["--workload", "put", "--keys", "1000", "--distribution", "zipfian"];
        for (line, loaded, sent) in
            [(mixed.as_slice(), 0, 300), (&zipfian, 0, 999), (&mixed, 40, 5), (&mixed, 1000, 7)]
        {
            let arguments = crate::command::tests::arguments(line);
            let mut written = std::collections::BTreeSet::new();
            for (mut operations, count) in
                [(Operations::load(&arguments), loaded), (Operations::new(&arguments), sent)]
            {
                let puts = (0..count).filter_map(|_| operations.next());
                written.extend(puts.filter(|put| put.kind == Kind::Put).map(|put| put.key));
            }
            let mut removal = Operations::removal(&arguments, loaded, sent);
            let mut removed = std::collections::BTreeSet::new();
            while let Some(operation) = removal.next() {
                assert_eq!(operation.kind, Kind::Delete);
                removed.insert(operation.key);
            }
            assert_eq!(removed, written, "{line:?}");
        }
    }

    #[test]
    fn a_value_is_recognised_by_its_key_and_length() {
        let mut random = Random::new(7);
        for value_bytes in [0, 5, 16, 256] {
            let values = Values::new(value_bytes, &mut random);
            let operation = Operation { kind: Kind::Put, window: 0xfff, ..Operation::get(42) };
            let mut value = Vec::new();
            values.write(&operation, &mut value);
            assert_eq!(value.len(), value_bytes);
            assert!(values.recognise(&operation.key, &value));
            value.push(b'x');
            assert!(!values.recognise(&operation.key, &value), "one byte longer");
        }
        let values = Values::new(20, &mut random);
        assert!(!values.recognise(&key_of(1), &[b'0'; 20]), "another key");
    }

    #[test]
    fn zipfian_ranks_follow_the_law() {
        let zipf = Zipf::new(1000, ZIPF_EXPONENT);
        let mut random = Random::new(1);
        let mut counts = vec![0_u32; 1000];
        let draws = 400_000;
        for _ in 0..draws {
            counts[usize::try_from(zipf.sample(&mut random)).unwrap()] += 1;
        }
        let norm: f64 = (1..=1000).map(|rank| f64::from(rank).powf(-ZIPF_EXPONENT)).sum();
        for rank in [1_u32, 2, 10, 100] {
            let expected = f64::from(rank).powf(-ZIPF_EXPONENT) / norm * f64::from(draws);
            let seen = f64::from(counts[rank as usize - 1]);
            assert!(
                (seen - expected).abs() < 5.0 * expected.sqrt() + 1.0,
                "rank {rank}: {seen} of {expected}"
            );
        }
    }

    #[test]
    fn one_key_is_a_distribution_too() {
        let zipf = Zipf::new(1, ZIPF_EXPONENT);
        let mut random = Random::new(1);
        assert!((0..100).all(|_| zipf.sample(&mut random) == 0));
    }

    #[test]
    fn uniform_draws_reach_every_key_and_no_other() {
        let mut random = Random::new(3);
        let mut seen = [0_u32; 10];
        for _ in 0..10_000 {
            seen[usize::try_from(uniform(&mut random, 10)).unwrap()] += 1;
        }
        assert!(seen.iter().all(|count| (800..1200).contains(count)), "{seen:?}");
    }
}
