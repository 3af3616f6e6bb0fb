//! Tests of the merge of a listing.

use super::*;
use ringfort_request::Consistency;
use ringfort_types::Version;

const NOW: Monotonic = Monotonic(1);

fn item(key: &str) -> Item {
    let key = Key::new(key.to_owned()).unwrap();
    Item { key, version: Version(1), value: Bytes::new(), ttl_ms: None }
}

fn keys(page: &Page) -> Vec<String> {
    page.items
        .iter()
        .map(|item| String::from_utf8_lossy(item.key.as_bytes()).into_owned())
        .collect()
}

fn list(limit: usize, bytes_max: usize, after: Option<Key>) -> List {
    List {
        prefix: Bytes::new(),
        start: Bytes::new(),
        end: None,
        after,
        limit,
        bytes_max,
        keys_only: false,
        consistency: Consistency::Linearizable,
        reverse: false,
        of_streams: false,
        max_staleness: None,
    }
}

/// What a shard with these keys answers.
fn fetch<'a>(keys: impl Iterator<Item = &'a String>, query: Fetch<'_>) -> ListPage {
    let after = query.after.map(|key| key.as_bytes().to_vec());
    let behind = keys.filter(|key| after.as_ref().is_none_or(|a| key.as_bytes() > a.as_slice()));
    let keys_max = query.keys.min(query.records);
    let items: Vec<_> = behind.take(keys_max).map(|key| item(key)).collect();
    let behind = items.last().filter(|_| items.len() == keys_max).map(|item| item.key.clone());
    ListPage { records: items.len(), items, behind, ..ListPage::default() }
}

#[test]
fn pages_over_shards_visit_every_key_once_in_order() {
    let all: Vec<String> = (0..500).map(|n| format!("{n:04}")).collect();
    // Deliberately uneven: shard 0 holds half of all.
    let of = |n: usize| if n.is_multiple_of(2) { 0 } else { n % 7 };
    for (limit, bytes_max, units_max) in [
        (1, 1000, 10),
        (3, 1000, 100),
        (100, 1000, 1),
        (1000, 100_000, 5),
        (1000, 100_000, 100_000),
        (50, 12, 7),
    ] {
        let mut seen = Vec::new();
        let mut after = None;
        loop {
            let mut listing = Listing::new(list(limit, bytes_max, after), (0..7).map(ShardId), NOW);
            listing.set_in_memory();
            let page = loop {
                let mut units = units_max;
                let page = listing.work(
                    NOW,
                    &mut units,
                    |shard, query| {
                        let mine = all.iter().enumerate();
                        let mine = mine.filter(|(n, _)| of(*n) == shard.0 as usize);
                        let listed = fetch(mine.map(|(_, key)| key), query);
                        assert!(listed.items.len() <= units_max);
                        Ok::<_, ()>(listed)
                    },
                    |_, _| Ahead::Ready,
                    |_, item| Ok(Some(Item { value: Bytes::from_static(b"v"), ..item })),
                );
                match page.unwrap() {
                    Some(page) => break page,
                    None => assert_eq!(units, 0, "it stops for want of units only"),
                }
            };
            assert!(page.items.len() <= limit);
            seen.extend(keys(&page));
            after = page.items.last().map(|item| item.key.clone());
            if !page.more {
                break;
            }
            assert!(!page.items.is_empty());
        }
        assert_eq!(seen, all, "limit {limit}, {bytes_max} bytes, {units_max} units");
    }
}

#[test]
fn only_shards_with_the_first_keys_are_asked_unless_those_are_gone() {
    let all: Vec<String> = (0..600).map(|n| format!("{n:04}")).collect();
    // Each of the first 300 shards has two keys.
    let of = |shard: ShardId| {
        all.iter().skip(shard.0 as usize).step_by(300).filter(move |_| shard.0 < 300)
    };
    for (gone, asked_max) in [(0, 11), (8, 300), (500, 300)] {
        let mut listing = Listing::new(list(10, 100_000, None), (0..640).map(ShardId), NOW);
        listing.set_in_memory();
        listing.narrow(all[..300].iter().cloned().map(String::into_bytes).zip(0..).collect());
        let mut asked = std::collections::BTreeSet::new();
        let present = |shard, part: Fetch<'_>| {
            asked.insert(shard);
            Ok::<_, ()>(fetch(of(shard).filter(|key| **key >= all[gone]), part))
        };
        let page =
            listing.work(NOW, &mut 100_000, present, |_, _| Ahead::Ready, |_, it| Ok(Some(it)));
        let page = page.unwrap().unwrap();
        assert_eq!((&keys(&page)[..], page.more), (&all[gone..gone + 10], true));
        assert!(asked.len() <= asked_max, "{asked:?}");
    }
}

#[test]
fn large_values_on_a_disk_end_a_page_of_keys() {
    let all: Vec<String> = (0..100).map(|n| format!("{n:04}")).collect();
    let page = |is_in_memory| {
        let keys = List { keys_only: true, ..list(100, 4 << 20, None) };
        let mut listing = Listing::new(keys, [ShardId(0)], NOW);
        listing.read_ahead(1, |_, _, _| Ahead::Ready);
        if is_in_memory {
            listing.set_in_memory();
        }
        let large = |_, part: Fetch<'_>| {
            Ok::<_, ()>(ListPage { value_lens: vec![1 << 20; 100], ..fetch(all.iter(), part) })
        };
        let page = listing.work(NOW, &mut 1000, large, |_, _| Ahead::Ready, |_, it| Ok(Some(it)));
        page.unwrap().unwrap().items.len()
    };
    assert_eq!((page(false), page(true)), (64, 100));
}

#[test]
fn a_page_examines_only_records_that_were_read_ahead() {
    let all: Vec<String> = (0..300).map(|n| format!("{n:04}")).collect();
    // All keys are in one of 64 shards.
    let of = |shard: ShardId| all.iter().filter(move |_| shard.0 == 5);
    let mut listing = Listing::new(list(100, 100_000, None), (0..64).map(ShardId), NOW);
    listing.read_ahead(64, |_, _, _| Ahead::UnderWay);
    assert!(listing.waits_for_disk());
    let (mut in_memory, mut reads) = (Vec::new(), Vec::new());
    let page = loop {
        listing.read_ahead(16, |_, shard, part| {
            reads.extend((shard.0 == 5).then_some(part.records));
            in_memory.extend(fetch(of(shard), part).items);
            Ahead::Ready
        });
        let checked = |shard, part: Fetch<'_>| {
            let listed = fetch(of(shard), part);
            assert!(listed.items.iter().all(|item| in_memory.contains(item)));
            Ok::<_, ()>(listed)
        };
        let page =
            listing.work(NOW, &mut 100_000, checked, |_, _| Ahead::Ready, |_, item| Ok(Some(item)));
        if let Some(page) = page.unwrap() {
            break page;
        }
    };
    assert_eq!(keys(&page), all[..100]);
    assert_eq!(reads, [6, 24, 120]);
}

#[test]
fn a_page_waits_behind_a_cut_and_for_a_large_value() {
    let mut listing = Listing::new(list(1, 1000, None), [ShardId(0)], NOW);
    let cut = ListPage { behind: Some(item("a").key), is_cut: true, ..ListPage::default() };
    let (items, value_lens) = (vec![item("b")], vec![1 << 20]);
    let mut pages = [cut, ListPage { items, value_lens, ..ListPage::default() }].into_iter();
    let mut step = |value: Ahead| {
        listing.read_ahead(1, |_, _, _| Ahead::Ready);
        let fetch = |_, _: Fetch<'_>| pages.next().ok_or(());
        let page = listing.work(NOW, &mut 1000, fetch, |_, _| value, |_, item| Ok(Some(item)));
        (page.unwrap().as_ref().map(keys), listing.waits_for_disk())
    };
    assert_eq!(step(Ahead::Ready), (None, true), "only deleted keys so far");
    assert_eq!(step(Ahead::Begun), (None, true));
    assert_eq!(step(Ahead::UnderWay), (None, true));
    assert_eq!(step(Ahead::Ready), (Some(vec!["b".to_owned()]), false));
}

#[test]
fn a_page_continues_if_the_cache_keeps_nothing() {
    let mut listing = Listing::new(list(3, 1000, None), [ShardId(0)], NOW);
    for _ in 0..AHEAD_READS_MAX {
        assert!(listing.waits_for_disk());
        listing.read_ahead(1, |_, _, _| Ahead::Begun);
    }
    assert!(!listing.waits_for_disk());
}

#[test]
fn a_key_removed_while_its_page_is_assembled_is_omitted() {
    let all: Vec<String> = (0..10).map(|n| n.to_string()).collect();
    let mut listing = Listing::new(list(3, 1000, None), [ShardId(0)], NOW);
    listing.set_in_memory();
    let gone = |item: &Item| item.key.as_bytes() < b"5".as_slice();
    let page = listing.work(
        NOW,
        &mut 1000,
        |_, query| Ok::<_, ()>(fetch(all.iter(), query)),
        |_, _| Ahead::Ready,
        |_, item| Ok(Some(item).filter(|item| !gone(item))),
    );
    let page = page.unwrap().unwrap();
    assert_eq!((keys(&page).join(""), page.more), ("567".to_owned(), true));
}
