//! Flips random bits in the used part of the log.
//!
//! For every bit, this must hold: a start returns only entries exactly as submitted. Damage before
//! the last proven offset is reported. A group that is not reported as damaged is unchanged. Damage
//! affects only groups with a record in the damaged batch.

use std::collections::BTreeSet;

use ringfort_disk::{Disk, FileName};
use ringfort_log::{DamageKind, GroupWrite, LogOptions, ReopenedLog};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_random::Random;
use ringfort_types::{Entry, GroupId, HardState, Index, Term};

use crate::support::campaign;
use crate::support::client::{Client, entry, newest_used, restart};
use crate::support::host::{Host, small_options};
use crate::support::layout::{Layout, Part};
use crate::support::model::{Groups, Model};
use crate::support::trace::Trace;

/// A log after some use, idle and marked: everything in it but the marker is proven.
struct Specimen {
    disk: SimDisk,
    groups: Groups,
    layout: Layout,
}

fn specimen(seed: u64, options: LogOptions) -> Specimen {
    let mut model = Model::default();
    let mut trace = Trace::new(seed);
    let mut host = Host::fresh(seed, options);
    for round in 0..trace.random.between(40, 400) {
        let submission = trace.submission(&model.newest);
        model.submit(&submission);
        host.submit(submission);
        if round % 7 == 0 {
            host.settle();
        }
        if trace.random.one_in(60) {
            // With a restart in between, the opening of a segment contains carried-over entries.
            if trace.random.one_in(2) {
                host.settle();
            }
            let mut disk = host.disk;
            disk.process_crash();
            let (after, reopened) = Host::start(disk, options).unwrap();
            host = after;
            model.apply_full_state(&reopened);
        }
    }
    host.settle();
    let groups = model.newest.clone();
    let mut disk = host.disk;
    let files = disk.list().unwrap();
    let layout = Layout::read(&disk, &files, options.salt);
    Specimen { disk, groups, layout }
}

fn same_entries(id: GroupId, found: &[Entry], there: &[Entry]) {
    let differing = found.iter().zip(there).find(|(found, there)| found != there);
    if let Some((found, there)) = differing {
        let draw = |entry: &Entry| format!("{}.{}", entry.index, entry.term);
        panic!("group {id}: found {} where {} was", draw(found), draw(there));
    }
    assert_eq!(found.len(), there.len(), "group {id}");
}

/// Compares reopened and original state. Returns the groups that are reported as damaged.
fn check(specimen: &Specimen, reopened: &ReopenedLog) -> BTreeSet<GroupId> {
    let mut damaged = BTreeSet::new();
    for (id, found) in &reopened.groups {
        let there = specimen.groups.get(id);
        match &found.damage {
            None => {
                let there = there.unwrap_or_else(|| panic!("group {id} was invented"));
                assert_eq!(found.replica, there.replica, "group {id}");
                assert_eq!(found.hard_state, there.hard_state, "group {id}");
                assert_eq!(found.base, there.base, "group {id}");
                same_entries(*id, &found.entries, &there.entries);
            }
            Some(damage) => {
                damaged.insert(*id);
                if let DamageKind::EntriesLost { first, last } = damage.kind {
                    let there = there.unwrap_or_else(|| panic!("group {id} was invented"));
                    assert_eq!(found.hard_state, there.hard_state, "group {id}");
                    assert_eq!(found.replica, there.replica, "group {id}");
                    assert!(first <= last);
                    let kept = found.entries.len();
                    let end = |entries: usize| there.base.applied.index.0 + entries as u64;
                    assert_eq!(first.0, end(kept) + 1, "group {id}");
                    assert!(
                        last.0 >= end(there.entries.len()),
                        "group {id}: all that is not given"
                    );
                    same_entries(*id, &found.entries, &there.entries[..kept]);
                }
            }
        }
    }
    for id in specimen.groups.keys() {
        let there = reopened.groups.contains_key(id) || reopened.groups_may_be_missing;
        assert!(there, "group {id} is missing: {:?}", reopened.findings);
    }
    damaged
}

/// Flips a bit and reopens the log.
fn flip(specimen: &Specimen, file: &FileName, offset: u64, bit: u8) -> ReopenedLog {
    let mut disk = specimen.disk.clone();
    assert!(disk.flip_bit(file, offset, bit));
    disk.process_crash();
    let (host, reopened) = Host::start(disk, small_options()).unwrap();
    if reopened.groups.values().any(|group| group.damage.is_some()) {
        stays_damaged(host, &reopened);
    }
    reopened
}

/// Later starts report the same damage.
fn stays_damaged(host: Host, reopened: &ReopenedLog) {
    let (_, again) = Host::start(host.disk, small_options()).unwrap();
    for (id, group) in &reopened.groups {
        assert_eq!(again.groups[id].damage, group.damage, "group {id}");
        assert_eq!(again.groups[id].entries, group.entries, "group {id}");
    }
}

#[derive(Debug, Default)]
struct Tally {
    flips: u64,
    headers: u64,
    records: u64,
    payloads: u64,
    reported: u64,
    groups_hit: u64,
    hard_state_lost: u64,
}

fn one_seed(seed: u64, flips: u64, tally: &mut Tally) {
    let specimen = specimen(seed, small_options());
    let mut random = Random::new(seed ^ 0xf11b);
    for turn in 0..flips {
        let part = [Part::Header, Part::Record, Part::Payload][(turn % 3) as usize];
        let Some(place) = specimen.layout.random_place(part, &mut random) else {
            continue;
        };
        let bit = u8::try_from(random.below(8)).unwrap();
        let context =
            format!("seed {seed}, {part:?}, {} offset {} bit {bit}", place.file, place.offset);
        let reopened = flip(&specimen, &place.file, place.offset, bit);
        let damaged = check(&specimen, &reopened);
        tally.flips += 1;
        match part {
            Part::Header => tally.headers += 1,
            Part::Record => tally.records += 1,
            Part::Payload => tally.payloads += 1,
        }
        if place.proven {
            assert!(!reopened.findings.is_empty(), "not reported: {context}");
            assert!(
                reopened.findings[0].contains(place.file.as_str()),
                "{context}: {:?}",
                reopened.findings
            );
            tally.reported += 1;
        }
        for id in &damaged {
            let damage = reopened.groups[id].damage.as_ref().unwrap();
            assert_eq!(damage.file, place.file, "{context}");
            assert!(
                place.groups.contains(id),
                "group {id} was not touched: {context}: {:?}",
                reopened.findings
            );
        }
        assert!(!reopened.groups_may_be_missing, "{context}: {:?}", reopened.findings);
        assert!(
            damaged.len() <= 1,
            "one bit cost several groups: {context}: {:?}",
            reopened.findings
        );
        tally.groups_hit += damaged.len() as u64;
        let lost = |id: &&GroupId| {
            let damage = reopened.groups[*id].damage.as_ref();
            damage.is_some_and(|damage| damage.kind == DamageKind::HardStateLost)
        };
        tally.hard_state_lost += damaged.iter().filter(lost).count() as u64;
    }
}

/// Overwrites whole sectors with garbage or zeros. Groups that are not reported as damaged must be
/// unchanged.
fn lose_sectors(specimen: &Specimen, random: &mut Random, tally: &mut Tally) {
    let part = [Part::Header, Part::Record, Part::Payload][random.index(3)];
    let Some(place) = specimen.layout.random_place(part, random) else {
        return;
    };
    let sectors = 1 + random.index(16);
    let mut garbage = vec![0; 512 * sectors];
    if random.one_in(2) {
        random.fill(&mut garbage);
    }
    let mut disk = specimen.disk.clone();
    let from = place.offset / 512 * 512;
    let proven = specimen.layout.proven_end(&place.file);
    let length = garbage.len().min(usize::try_from(proven.saturating_sub(from)).unwrap());
    assert!(disk.overwrite(&place.file, from, &garbage[..length]));
    let (_, reopened) = Host::start(disk, small_options()).unwrap();
    let damaged = check(specimen, &reopened);
    tally.flips += 1;
    tally.groups_hit += damaged.len() as u64;
    if length > 0 {
        assert!(!reopened.findings.is_empty(), "{} at {from}, {sectors} sectors", place.file);
        tally.reported += 1;
    }
}

#[test]
fn lost_sectors_are_always_reported() {
    let mut tally = Tally::default();
    campaign::run("lost_sectors_are_always_reported", 8, 300, |seed| {
        let specimen = specimen(seed, small_options());
        let mut random = Random::new(seed ^ 0x5ec7);
        for _ in 0..50 {
            lose_sectors(&specimen, &mut random, &mut tally);
        }
    });
    println!("{tally:?}");
}

/// A recovery from a lost majority continues from these entries.
#[test]
fn entries_that_lost_records_may_have_replaced_are_not_continued() {
    let with_lost_batch = |term| {
        let mut host = Host::fresh(1, small_options());
        let mut client = Client::default();
        host.submit(client.create(1));
        let mut append = |host: &mut Host, term, commit, entries| {
            let hard_state =
                Some(HardState { term: Term(term), vote: None, commit: Index(commit) });
            let write = GroupWrite::Append { group: GroupId(1), hard_state, entries };
            host.submit(client.submission(vec![write]));
            host.settle();
        };
        append(&mut host, 2, 1, (1..=3).map(|index| entry(index, 2, 9)).collect());
        append(&mut host, term, 1, vec![entry(2, term, 9), entry(3, term, 9)]);
        append(&mut host, term, 4, vec![entry(4, term, 9)]);
        append(&mut host, 4, 4, vec![entry(5, 4, 9)]);
        let file = newest_used(&mut host);
        let content = host.disk.content(&file).unwrap();
        let at = content.windows(9).rposition(|bytes| bytes == [2; 9]).unwrap() as u64;
        assert!(host.disk.overwrite(&file, at / 512 * 512, &[0; 512]));
        let group = restart(host).1.groups.remove(&GroupId(1)).unwrap();
        assert_eq!(group.damage.unwrap().kind, DamageKind::HardStateLost);
        let terms: Vec<_> = group.entries.iter().map(|entry| entry.term.0).collect();
        (terms, group.hard_state.commit.0)
    };
    assert_eq!(with_lost_batch(3), (vec![2, 2, 2], 1));
    assert_eq!(with_lost_batch(2), (vec![2, 2, 2, 2, 4], 4), "a leader replaces none of its own");
}

#[test]
fn a_flipped_bit_is_never_served() {
    let mut tally = Tally::default();
    campaign::run("a_flipped_bit_is_never_served", 8, 300, |seed| one_seed(seed, 100, &mut tally));
    println!("{tally:?}");
}
