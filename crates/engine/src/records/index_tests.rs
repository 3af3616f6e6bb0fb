use ringfort_types::random::Random;

use super::*;
use crate::records::table::Segment;
use crate::records::{PACKED_VALUE_BYTES_MAX, Sequence};
use crate::store::STORED_KEY_BYTES_MAX;

/// The sequence number and the packed value of each key that has one.
type Model = BTreeMap<Vec<u8>, Option<(Sequence, Vec<u8>)>>;

/// The stored bytes before the name of a Redis key, without the first byte.
const REDIS: &[u8] = b"\0\0\0\0{redis0}/";

fn index() -> OrderedIndex {
    OrderedIndex::new(Arc::new(KeyHasher::new(1)))
}

fn spot(index: &OrderedIndex, key: &[u8]) -> Spot {
    index.locate(index.hasher.hash(key), key)
}

fn put(index: &mut OrderedIndex, key: &[u8], value: &[u8]) {
    index.put(spot(index, key), key, Some((Sequence(0), value).into()));
}

fn remove(index: &mut OrderedIndex, key: &[u8]) {
    index.remove(spot(index, key), key);
}

fn key_of(entry: Entry<'_>) -> Vec<u8> {
    entry.key(&mut Vec::new()).to_vec()
}

fn below(random: &mut Random, end: usize) -> usize {
    usize::try_from(random.next() % end as u64).unwrap()
}

impl OrderedIndex {
    /// All allocated bytes. A separator counts with twice its place in the tree, whose nodes are at least half full.
    pub(crate) fn allocated(&self) -> usize {
        let place = 2 * size_of::<(Box<[u8]>, LeafId)>();
        let leaf = |(key, id): (&[u8], LeafId)| place + key.len() + self.leaves[id].allocated();
        let leaves: usize = self.separators.iter().map(|(key, id)| leaf((key, *id))).sum();
        leaves
            + 8 * self.leaves.all.capacity()
            + self.locators.segments().iter().map(Locators::allocated).sum::<usize>()
    }
}

/// Checks the invariants, and that the index has exactly the content of the model.
fn check(index: &OrderedIndex, model: &Model) {
    assert!(index.separators.first_key_value().unwrap().0.is_empty());
    assert_eq!(index.leaves.all.iter().flatten().count(), index.separators.len());
    assert_eq!(index.leaves.used, index.leaves.all.iter().flatten().map(|it| it.used()).sum());
    let is_empty = |id: &LeafId| index.leaves[*id].slots().is_empty();
    assert!(index.separators.len() == 1 || !index.separators.values().any(is_empty));
    let written = |entry: Entry<'_>| entry.written().map(|(at, value)| (at, value.to_vec()));
    let found = index.range(Bound::Unbounded).map(|entry| (key_of(entry), written(entry)));
    assert!(found.eq(model.clone()));
    let located = model.iter().filter(|(key, value)| value.is_some() && index.is_located(key));
    assert_eq!(index.locators.segments().iter().map(Segment::len).sum::<usize>(), located.count());
    for (key, value) in model {
        let hash = index.hasher.hash(key);
        assert_eq!(index.get(hash, key), value.as_ref().map(|(_, value)| &value[..]));
        assert_eq!(index.entry(index.seek(hash, key)).map(key_of).as_ref(), Some(key));
    }
}

/// Checks the reads that begin at a key, which need not exist.
fn check_reads_from(index: &OrderedIndex, model: &Model, key: &[u8]) {
    assert_eq!(index.entry(spot(index, key)).is_some(), model.contains_key(key));
    index.warm(&[index.hasher.hash(key), 0]);
    for from in [Bound::Included(key), Bound::Excluded(key)] {
        let expected = model.range::<[u8], _>((from, Bound::Unbounded)).map(|(key, _)| key.clone());
        assert!(index.range(from).map(key_of).take(3).eq(expected.take(3)));
    }
    let before = model.range(..key.to_vec()).rev().map(|(key, _)| key.clone());
    let range = Range { start: &[], end: Some(key), reverse: true };
    assert!(index.walk(range).map(key_of).take(3).eq(before.take(3)));
}

/// Keys have few distinct bytes, so that they repeat and share prefixes and infixes of all lengths.
fn random_key(random: &mut Random, shapes: usize) -> Vec<u8> {
    let (shape, len) = (below(random, shapes), below(random, 12));
    let mut bytes = |len| (0..len).map(|_| [0, 1, 2, 255][below(random, 4)]).collect::<Vec<u8>>();
    match shape {
        0..4 => {
            [&[SCANNED_KEY_BYTE, 0, 0, 0, 0, 0][..], &bytes(3), REDIS, &bytes(len / 4)].concat()
        }
        4..8 => [&[1; 7][..], &bytes(2), &REDIS[..len], &bytes(2)].concat(),
        8..12 => bytes(1 + len),
        12..16 => [vec![255; 120 + len], bytes(4)].concat(),
        16 => [vec![1; 500 * len], bytes(3)].concat(),
        _ => [bytes(2), vec![0; STORED_KEY_BYTES_MAX - 3], bytes(1)].concat(),
    }
}

#[test]
fn the_index_agrees_with_an_ordered_map_while_it_grows_and_shrinks() {
    for seed in 0..12 {
        let (mut model, mut random) = (Model::new(), Random::new(seed));
        let mut index = OrderedIndex { has_locators: seed % 4 > 0, ..index() };
        let shapes = [4, 8, 16, 18][below(&mut random, 4)];
        let value_bytes = [1, 20, PACKED_VALUE_BYTES_MAX + 1][below(&mut random, 3)];
        for step in 0..6000 {
            let key = random_key(&mut random, shapes);
            check_reads_from(&index, &model, &key);
            if below(&mut random, 10) < [1, 9, 4][step / 2000] {
                let key = model.range(key.clone()..).next().map_or(key, |(key, _)| key.clone());
                remove(&mut index, &key);
                model.remove(&key);
            } else {
                let sequence = Sequence(random.next() >> (16 + below(&mut random, 48)));
                let value = vec![step.to_le_bytes()[0]; below(&mut random, value_bytes)];
                let (head, body) = value.split_at(value.len() / 3);
                let is_packed = below(&mut random, 5) > 0;
                let packed = is_packed.then_some(Packed { sequence, value: [head, body] });
                index.put(spot(&index, &key), &key, packed);
                model.insert(key, is_packed.then_some((sequence, value)));
            }
            if step % 500 == 499 {
                check(&index, &model);
            }
        }
        model.keys().for_each(|key| remove(&mut index, key));
        check(&index, &Model::new());
    }
}

#[test]
fn the_largest_possible_leaf_keeps_its_entries() {
    let (mut index, mut model) = (index(), Model::new());
    let mut set = |key: Vec<u8>, value: &[u8]| {
        let sequence = Sequence(if value.is_empty() { 0 } else { (1 << 48) - 1 });
        index.put(spot(&index, &key), &key, Some((sequence, value).into()));
        model.insert(key, Some((sequence, value.to_vec())));
        check(&index, &model);
        assert_eq!(index.separators.len(), 1);
    };
    let sharing = (0..63).map(|number| [vec![7; 250], vec![number]].concat());
    let keys: Vec<_> = sharing.chain([vec![1; STORED_KEY_BYTES_MAX]]).collect();
    for value in [&[][..], &[1; PACKED_VALUE_BYTES_MAX - 1], &[2; PACKED_VALUE_BYTES_MAX]] {
        keys.iter().for_each(|key| set(key.clone(), value));
    }
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let mut index = index();
    for key in [b"a", b"b", b"c"] {
        index.put(index.locate(7, key), key, Some((Sequence(0), &key[..]).into()));
    }
    index.remove(index.locate(7, b"b"), b"b");
    let values = [b"a", b"b", b"c", b"d"].map(|key| index.get(7, key));
    assert_eq!(values, [Some(&b"a"[..]), None, Some(b"c"), None]);
}

#[test]
#[should_panic(expected = "a stored key must have 1 to")]
fn an_empty_key_is_a_bug() {
    put(&mut index(), b"", b"value");
}

#[test]
fn keys_in_either_order_do_not_leave_sparse_leaves() {
    for (is_descending, keys_min) in [(false, SLOTS), (true, SLOTS / 2)] {
        let mut index = index();
        (0..SLOTS).for_each(|number| index.insert(format!("a{number:04}").as_bytes()));
        for number in 0..100 * SLOTS {
            let number = if is_descending { 9999 - number } else { number };
            index.insert(format!("b{number:04}").as_bytes());
        }
        assert!(index.separators.len() <= 1 + 100 * SLOTS / keys_min, "{}", index.separators.len());
    }
}

/// Stores a Redis key and a value of 16 bytes each as a replica does, and returns the stored keys.
fn put_session(index: &mut OrderedIndex, name: &str, due: Option<u64>) -> Vec<Vec<u8>> {
    let name = [REDIS, name.as_bytes()].concat();
    let mut keys = vec![[&[1], &name[..]].concat()];
    put(index, &keys[0], &[0; 33][..if due.is_some() { 33 } else { 25 }]);
    if let Some(due) = due {
        keys.push([&[SCANNED_KEY_BYTE][..], &due.to_be_bytes(), &name].concat());
        put(index, &keys[1], &[0; 8]);
    }
    keys
}

#[test]
fn a_session_takes_few_bytes_also_after_overwrites_and_deletes() {
    const KEYS: u64 = 15_000;
    let counted: fn(u64) -> String = |number| format!("key:{number:012}");
    let scattered: fn(u64) -> String = |number| format!("{:016x}", Random::new(number).next());
    for (name, has_deadline, bytes_max) in
        [(counted, false, 56), (counted, true, 90), (scattered, false, 70), (scattered, true, 116)]
    {
        let mut index = index();
        let session = |index: &mut OrderedIndex, number: u64, time: u64| {
            put_session(index, &name(number), has_deadline.then_some(86_400_000 + 7 * time))
        };
        let mut stored: Vec<_> = (0..KEYS).map(|at| session(&mut index, at, at)).collect();
        let loaded = index.allocated() / stored.len();
        for (time, number) in (KEYS..).zip((0..KEYS).map(|at| at * 7919 % KEYS)) {
            let keys = &mut stored[usize::try_from(number).unwrap()];
            keys[1..].iter().for_each(|key| remove(&mut index, key));
            *keys = session(&mut index, number, time);
        }
        let renewed = index.allocated() / stored.len();
        let removed = stored.iter().enumerate().filter(|(at, _)| at % 10 > 0);
        removed.flat_map(|(_, keys)| keys).for_each(|key| remove(&mut index, key));
        let left = index.allocated() / (stored.len() / 10);
        assert!(loaded.max(renewed).max(left / 2) <= bytes_max, "{loaded}, {renewed}, {left}");
    }
}

#[test]
fn first_keys_of_many_indexes_are_those_of_their_walks() {
    let key = |number: u32| format!("{number:0100}").into_bytes();
    let mut indexes: Vec<_> = (0..37).map(|_| index()).collect();
    // The first index stays empty, and the last ones have several leaves.
    for number in 1..1369_u32 {
        put(&mut indexes[number.isqrt() as usize], &key(number * 577 % 1369), &[0; 250]);
    }
    let indexes: Vec<_> = indexes.iter().collect();
    for (start, length, reverse) in (0..1400)
        .step_by(7)
        .flat_map(|start| [(start, 10, false), (start, 900, false), (start, 50, true)])
    {
        let (start, end) = (key(start), key(start + length));
        let range = Range { start: &start, end: Some(&end), reverse };
        let walked = indexes.iter().zip(0..).filter_map(|(index, at)| {
            Some((index.walk(range).next().map(key_of).filter(|key| range.contains(key))?, at))
        });
        assert_eq!(OrderedIndex::firsts(&indexes, range), walked.collect::<Vec<_>>());
    }
}
