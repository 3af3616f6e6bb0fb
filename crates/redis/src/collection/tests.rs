use std::collections::BTreeMap;

use ringfort_types::random::Random;

use super::*;
use crate::testing::Server;

mod journals;

const NAME: Bytes = Bytes::from_static(b"c");

fn change<T>(
    server: &mut Server,
    kind: Kind,
    work: impl FnOnce(&mut Db<'_>, &mut Collection) -> Result<T>,
) -> Result<T> {
    server.with_db(|db| {
        let mut collection = Collection::open(db, &NAME, kind)?;
        let result = work(db, &mut collection)?;
        collection.save(db, "test").map(|()| result)
    })
}

fn bytes(random: &mut Random) -> Bytes {
    let padding = if random.next().is_multiple_of(30) { 200 } else { 0 };
    format!("{}{}", "x".repeat(padding), random.next() % 3000).into()
}

fn below(random: &mut Random, limit: usize) -> usize {
    usize::try_from(random.next() % limit as u64).unwrap()
}

#[test]
fn a_tree_behaves_like_a_sorted_vector_or_a_list() {
    for seed in 0..12 {
        let (mut server, mut random, mut model) =
            (Server::new(seed), Random::new(seed), Vec::new());
        server.leader.page_bytes = [16, 64, 256][below(&mut random, 3)];
        let kind = if seed % 2 == 0 { Kind::Hash } else { Kind::List };
        for command in 0..200 {
            let changed = change(&mut server, kind, |db, tree| {
                (0..below(&mut random, 20)).try_for_each(|_| {
                    change_both(db, (tree, &mut model), &mut random, command % 100 < 60)
                })
            });
            changed.unwrap();
            let (start, count) = (below(&mut random, model.len() + 2), below(&mut random, 300));
            let range = start as u64..(start + count) as u64;
            let read = change(&mut server, kind, |db, tree| tree.range(db, range)).unwrap();
            assert!(read.iter().eq(model.iter().skip(start).take(count)), "seed {seed}");
            if command % 10 == 9 {
                server.sweep();
                assert_eq!(server.audit(), Default::default(), "seed {seed}");
            }
        }
    }
}

fn change_both(
    db: &mut Db<'_>,
    (tree, model): (&mut Collection, &mut Vec<Element>),
    random: &mut Random,
    grows: bool,
) -> Result<()> {
    let (key, value) = (bytes(random), bytes(random));
    let at = [0, model.len(), below(random, model.len() + 1)][below(random, 3)];
    let removes = below(random, 10) < if grows { 1 } else { 7 };
    if removes && (tree.kind == Kind::List || at == model.len() || below(random, 4) == 0) {
        let most = if grows || below(random, 30) > 0 { 4 } else { 600 };
        let end = at + below(random, most);
        model.drain(at..end.min(model.len()));
        tree.remove_range(db, at as u64..end as u64)?;
    } else if removes {
        let (key, value) = model.remove(at);
        assert_eq!(tree.remove(db, &key)?, Some(value));
    } else if tree.kind == Kind::List {
        tree.insert_at(db, at as u64, &key)?;
        tree.replace_at(db, at as u64, &value)?;
        model.insert(at, (Bytes::new(), value));
    } else {
        let at = model.partition_point(|(other, _)| *other < key);
        let old = model.get(at).is_some_and(|it| it.0 == key).then(|| model.remove(at).1);
        assert_eq!((tree.rank(db, &key)?, &tree.get(db, &key)?), (at as u64, &old));
        assert_eq!(tree.put(db, &key, &value)?, old.is_none());
        model.insert(at, (key, value));
    }
    assert_eq!(tree.len(), model.len() as u64);
    Ok(())
}

#[test]
fn a_push_does_not_write_its_large_neighbour_again() {
    let mut server = Server::new(1);
    for (number, position) in (0_u8..).zip([0, 0, 0, u64::MAX, 2, 0]) {
        let before = server.store.keys.clone();
        change(&mut server, Kind::List, |db, it| it.insert_at(db, position, &[number; 9000]))
            .unwrap();
        let written = server.store.keys.iter().filter(|(key, it)| before.get(*key) != Some(it));
        let large = written.filter(|(_, stored)| stored.value.len() > 9000).count();
        assert_eq!(large, if number == 1 { 2 } else { 1 }, "push {number}");
    }
}

#[test]
fn pages_from_different_moments_never_form_a_collection() {
    let mut server = Server::new(1);
    server.leader.page_bytes = 64;
    let fill = |server: &mut Server, value: &[u8]| -> BTreeMap<_, _> {
        let put_all = |db: &mut Db<'_>, hash: &mut Collection| {
            (0..100).try_for_each(|field| hash.put(db, &[field], value).map(drop))
        };
        change(server, Kind::Hash, put_all).unwrap();
        server.store.keys.clone()
    };
    let (old, new) = (fill(&mut server, b"old"), fill(&mut server, b"new"));
    assert!(old.len() > 10);
    for (key, stored) in old {
        server.store.keys = new.clone();
        server.store.keys.insert(key, stored);
        server.leader.trees = OpenTrees::default();
        assert_eq!(
            change(&mut server, Kind::Hash, |db, it| it.range(db, 0..100)),
            Err(Error::DAMAGED)
        );
        assert_eq!(server.run("DEL c"), ":1\r\n");
        server.sweep();
        assert_eq!(server.store.keys.len(), 0);
    }
}
