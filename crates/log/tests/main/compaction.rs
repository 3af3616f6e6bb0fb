//! Groups that never compact their logs must not keep old segments forever. Unreadable places count
//! as damage.

use ringfort_disk::{FileName, Lane};
use ringfort_log::DamageKind;
use ringfort_types::GroupId;

use crate::support::client::{Client, entry, fill_segment, newest_used, restart};
use crate::support::host::{Host, small_options};

fn first() -> FileName {
    FileName::new("log-0000000000000001.seg")
}

/// Offset of a run of this byte in a file.
fn run_of(host: &Host, file: &FileName, byte: u8) -> u64 {
    let content = host.disk.content(file).unwrap();
    let at = content.windows(64).position(|window| window.iter().all(|b| *b == byte)).unwrap();
    at as u64
}

/// A log with two old segments. The first one contains entries 1 to 8 of group 2, of 10,000 bytes
/// each; `hit` damages the fifth.
fn with_damage(hit: impl Fn(&mut Host, u64)) -> (Host, Client, u64) {
    let mut host = Host::fresh(1, small_options());
    // Prevents that entries are rewritten before the damage is done.
    host.log.set_log_bytes_target(4 << 20);
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    // Fills the first segment, which is short, so that the next one has the usual size.
    host.submit(client.append(2, (1..=8).map(|index| entry(index, 1, 1_000)).collect()));
    let mut next = 1;
    fill_segment(&mut host, &mut client, 1, &mut next);
    host.settle();
    let at = run_of(&host, &first(), 5);
    hit(&mut host, at);
    (host, client, next)
}

/// Writes and compacts group 1 for a while.
fn go_on(host: &mut Host, client: &mut Client, next: &mut u64, segments: u64) {
    for _ in 0..segments {
        fill_segment(host, client, 1, next);
        host.submit(client.compact(1, *next - 1, 1));
        host.settle();
    }
}

#[test]
fn a_damaged_group_does_not_keep_old_segments() {
    let (host, mut client, mut next) =
        with_damage(|host, at| assert!(host.disk.flip_bit(&first(), at + 500, 0)));
    let (mut host, reopened) = restart(host);
    let damage = reopened.groups[&GroupId(2)].damage.clone().expect("it lost an entry");
    assert!(matches!(damage.kind, DamageKind::EntriesLost { .. }), "{damage:?}");
    let kept = reopened.groups[&GroupId(2)].entries.clone();
    assert_eq!(kept.len(), 4);
    go_on(&mut host, &mut client, &mut next, 6);
    assert!(host.disk.content(&first()).is_none(), "the damaged segment is deleted");
    assert!(host.log.stats().live_bytes <= 1 << 20, "{:?}", host.log.stats());
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(2)].damage.as_ref(), Some(&damage));
    assert_eq!(reopened.groups[&GroupId(2)].entries, kept);
    assert!(reopened.groups[&GroupId(1)].damage.is_none());
}

/// After other replicas have sent its lost entries again, a group must be asked to compact like any
/// other. Otherwise all its entries would be rewritten again and again.
#[test]
fn a_repaired_group_is_asked_to_compact() {
    let (host, mut client, _) =
        with_damage(|host, at| assert!(host.disk.flip_bit(&first(), at + 500, 0)));
    let (mut host, reopened) = restart(host);
    let kept = reopened.groups[&GroupId(2)].entries.len() as u64;
    assert!(reopened.groups[&GroupId(2)].damage.is_some());
    host.submit(client.append(2, (kept + 1..=8).map(|index| entry(index, 1, 1_000)).collect()));
    host.submit(client.compact(2, 8, 1));
    let mut asked = Vec::new();
    for index in 9..100 {
        host.submit(client.append(2, vec![entry(index, 1, 20_000)]));
        asked.extend(host.settle().compaction_needed);
    }
    assert!(asked.contains(&GroupId(2)), "{asked:?}");
}

#[test]
fn entries_of_an_unresponsive_group_are_rewritten() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    let mine: Vec<_> = (1..=10).map(|index| entry(index, 1, 20_000)).collect();
    for entry in &mine {
        host.submit(client.append(2, vec![entry.clone()]));
        host.settle();
    }
    let mut next = 1;
    go_on(&mut host, &mut client, &mut next, 20);
    let stats = host.log.stats();
    assert!(stats.entries_rewritten >= 10, "{stats:?}");
    assert!(stats.live_bytes <= 5 * (256 << 10), "{stats:?}");
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(2)].entries, mine);
    assert!(reopened.groups[&GroupId(2)].damage.is_none());
}

/// A start carries over the last batch, behind the states of all groups. Three eighths of a segment
/// are reserved for that, so a batch of rewritten entries must not be longer.
#[test]
fn a_start_can_carry_over_every_batch_of_rewritten_entries() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    let last: u64 = 600;
    for index in 1..=last {
        host.submit(client.append(2, vec![entry(index, 1, 1_000)]));
        host.settle();
    }
    let mut written = host.log.stats().bytes;
    for index in 1..=250 {
        host.submit(client.append(1, vec![entry(index, 1, 20_000)]));
        if index % 12 == 0 {
            host.submit(client.compact(1, index, 1));
        }
        // A background operation is always completed first, so that a whole segment is read before
        // the next batch begins.
        while host.step(Some(Lane::Background)) {}
        for _ in 0..2 {
            host.step(Some(Lane::Log));
            let before = std::mem::replace(&mut written, host.log.stats().bytes);
            let batch = written - before;
            assert!(batch <= (256 << 10) / 8 * 3, "a batch of {batch} bytes");
            if host.before_sync() {
                let mut disk = host.disk.clone();
                disk.process_crash();
                let started = Host::start(disk, small_options());
                let (_, reopened) = started.unwrap_or_else(|down| panic!("{}", down.error));
                assert_eq!(reopened.groups[&GroupId(2)].entries.len() as u64, last);
            }
        }
    }
    let stats = host.log.stats();
    assert!(stats.entries_rewritten >= last, "{stats:?}");
}

#[test]
fn a_lower_target_repeats_the_requests() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.log.set_log_bytes_target(4 << 20);
    let mut next = 1;
    for _ in 0..4 {
        fill_segment(&mut host, &mut client, 1, &mut next);
    }
    assert!(host.settle().compaction_needed.is_empty());
    for target in [1 << 20, 512 << 10] {
        host.log.set_log_bytes_target(target);
        assert_eq!(host.settle().compaction_needed, [GroupId(1)]);
    }
}

#[test]
fn an_unreadable_place_is_damage_of_the_groups_it_touches() {
    let (host, mut client, mut next) = with_damage(|host, at| {
        let page = at / 4096 * 4096;
        assert!(page > 0, "the opening is in another place");
        assert!(host.disk.fail_reads_of(&first(), page..page + 4096));
    });
    let (mut host, reopened) = restart(host);
    let finding = &reopened.findings[0];
    assert!(finding.contains(first().as_str()) && finding.contains("cannot be read"), "{finding}");
    assert!(reopened.groups[&GroupId(2)].damage.is_some());
    assert!(reopened.groups[&GroupId(1)].damage.is_none());
    go_on(&mut host, &mut client, &mut next, 6);
    assert!(host.disk.content(&first()).is_none(), "the unreadable segment is deleted");
    let (_, reopened) = restart(host);
    assert!(reopened.groups[&GroupId(2)].damage.is_some());
    assert!(reopened.groups[&GroupId(1)].damage.is_none());
}

#[test]
fn an_unreadable_tail_is_damage_and_not_the_end_of_the_log() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    for index in 1..=8 {
        host.submit(client.append(1, vec![entry(index, 1, 2_000)]));
        host.settle();
    }
    let newest = newest_used(&mut host);
    let at = run_of(&host, &newest, 8) / 4096 * 4096;
    assert!(at > 0 && host.disk.fail_reads_of(&newest, at..at + 8192));
    let (host, reopened) = restart(host);
    assert!(reopened.groups[&GroupId(1)].damage.is_some(), "{:?}", reopened.findings);
    let (_, again) = restart(host);
    assert_eq!(again.groups[&GroupId(1)].damage, reopened.groups[&GroupId(1)].damage);
}

/// A log of one group whose newest segment was never recycled. Returns that file and the offsets of
/// its six batches, with one entry each.
fn in_a_fresh_segment() -> (Host, FileName, Vec<u64>) {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    let first = newest_used(&mut host);
    let (mut index, mut inside) = (0, Vec::new());
    while inside.len() < 6 {
        index += 1;
        host.submit(client.append(1, vec![entry(index, 1, 2_000)]));
        host.settle();
        let newest = newest_used(&mut host);
        if newest != first {
            inside.push(run_of(&host, &newest, u8::try_from(index).unwrap()) / 512 * 512);
        }
    }
    let file = newest_used(&mut host);
    (host, file, inside)
}

fn is_damaged(host: Host) -> bool {
    let (_, reopened) = restart(host);
    reopened.groups.get(&GroupId(1)).is_none_or(|group| group.damage.is_some())
}

/// A batch with a broken header, followed by an unreadable page, may be followed by valid batches
/// in that page. Treating it as an incomplete last batch would silently lose acknowledged entries.
#[test]
fn a_broken_batch_before_an_unreadable_page_is_not_the_end_of_the_log() {
    let (mut host, file, inside) = in_a_fresh_segment();
    let page = inside[5] / 4096 * 4096;
    let broken: Vec<u64> =
        inside.into_iter().filter(|header| header + 512 <= page).skip(1).collect();
    assert!(!broken.is_empty());
    for header in broken {
        assert!(host.disk.flip_bit(&file, header + 20, 1));
    }
    assert!(host.disk.fail_reads_of(&file, page..page + 8192));
    assert!(is_damaged(host));
}

/// The same with zeros close to an unreadable page.
#[test]
fn zeros_close_to_an_unreadable_page_are_not_the_end_of_the_log() {
    let (mut host, file, inside) = in_a_fresh_segment();
    let page = inside[5] / 4096 * 4096;
    let last = inside.into_iter().rfind(|header| header + 512 <= page).unwrap();
    let zeros = vec![0; usize::try_from(page - last).unwrap()];
    assert!(host.disk.overwrite(&file, last, &zeros));
    assert!(host.disk.fail_reads_of(&file, page..page + 8192));
    assert!(is_damaged(host));
}

/// The same with the opening of a segment. If it were skipped, the log would end in the previous
/// segment.
#[test]
fn a_segment_with_a_broken_opening_is_not_skipped() {
    let (mut host, file, inside) = in_a_fresh_segment();
    assert!(host.disk.flip_bit(&file, 20, 1));
    let page = (inside[0] / 4096 * 4096).max(4096);
    assert!(host.disk.fail_reads_of(&file, page..page + 16_384));
    for header in inside.into_iter().filter(|header| header + 512 <= page) {
        assert!(host.disk.flip_bit(&file, header + 20, 1));
    }
    assert!(is_damaged(host));
}

/// An unreadable page that was never written is harmless.
#[test]
fn an_unreadable_page_behind_the_log_is_no_damage() {
    let (mut host, file, inside) = in_a_fresh_segment();
    let page = inside[5] / 4096 * 4096 + 64 * 1024;
    assert!(host.disk.fail_reads_of(&file, page..page + 4096));
    assert!(!is_damaged(host));
}
