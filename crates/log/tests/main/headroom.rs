//! Segments: full disks, freeing, recycling, rewriting, and their limits.

use bytes::Bytes;
use ringfort_disk::{Disk, FileName, Lane};
use ringfort_log::{GroupWrite, Headroom, LogError, LogOptions};
use ringfort_sim_disk::PowerLoss;
use ringfort_types::{Entry, GroupId, Index, ReplicaId};

use crate::support::client::{Client, entry, fill_segment, restart, segments};
use crate::support::host::{Host, Said, small_options};

#[test]
fn the_log_continues_when_a_full_disk_has_space_again() {
    delays_and_heals(false);
}

/// Some disks accept writes that they have no space for, and report it only at the sync.
#[test]
fn the_log_continues_after_a_sync_that_found_the_disk_full() {
    delays_and_heals(true);
}

fn delays_and_heals(full_at_sync: bool) {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    let used = host.disk.used();
    host.disk.set_capacity(Some(used + (100 << 10)));
    host.disk.set_full_at_sync(full_at_sync);
    let mut next = 1;
    let mut durable_id = 0;
    let mut headroom = Vec::new();
    for _ in 0..60 {
        host.submit(client.append(1, vec![entry(next, 1, 20_000)]));
        next += 1;
        for _ in 0..200 {
            host.step(None);
            host.pass_timer();
        }
        let said = host.said();
        assert!(said.failed.is_none(), "{:?}", said.failed);
        headroom.extend(said.headroom);
        durable_id = said.durable.last().map_or(durable_id, |(_, id)| *id);
    }
    let stats = host.log.stats();
    assert!(stats.segments_failed > 0);
    assert_eq!(headroom, [Headroom::Short, Headroom::Exhausted], "each level is reported once");
    assert!(durable_id < client.id, "two segments are too small for everything");
    assert!(full_at_sync || host.disk.used() <= used + (100 << 10));
    host.disk.set_capacity(None);
    let said = host.settle();
    assert_eq!(said.durable.last(), Some(&(0, client.id)), "the log continues without a command");
    assert_eq!(said.headroom.last(), Some(&Headroom::Ample));
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(1)].entries.len() as u64, next - 1);
}

/// Otherwise puts could fill the log before it learns that the disk is full, and no delete would fit.
#[test]
fn a_late_segment_is_reported_while_the_log_has_room() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    host.disk.stall(Lane::Background, true);
    let mut next = 1;
    while host.said().headroom != [Headroom::Pending] {
        assert!(next < 1000, "it is never reported");
        host.submit(client.append(1, vec![entry(next, 1, 9000)]));
        next += 1;
        while host.step(Some(Lane::Log)) {}
    }
    let (left, segment) = (host.log.stats().headroom_bytes, small_options().segment_bytes);
    assert!((segment / 3..segment / 2).contains(&left), "{left} of {segment}");
    host.disk.stall(Lane::Background, false);
    assert_eq!(host.settle().headroom, [Headroom::Ample]);
}

/// Such a restart has only a short segment, which a single put could fill.
#[test]
fn after_a_restart_without_a_spare_file_puts_wait_for_a_whole_segment() {
    for (is_full, outcome) in [(false, Headroom::Ample), (true, Headroom::Short)] {
        let mut host = Host::fresh(1, small_options());
        host.submit(Client::default().create(1));
        while host.step(Some(Lane::Log)) {}
        assert_eq!(host.said().headroom, []);
        let (mut host, _) = restart(host);
        assert_eq!(host.said().headroom, [Headroom::Pending]);
        let used = host.disk.used();
        host.disk.set_capacity(is_full.then_some(used));
        host.hand_over();
        assert_eq!(some_minutes(&mut host).headroom, [outcome]);
    }
}

/// A log with a high target length. Only these entries of group 2 keep the oldest segment in use.
fn held_back_by(entries: Vec<Entry>) -> (Host, Client, u64) {
    held_back_by_groups(vec![entries])
}

/// The same for the groups from 2 on.
fn held_back_by_groups(groups: Vec<Vec<Entry>>) -> (Host, Client, u64) {
    let options = LogOptions { log_bytes_target: 16 << 20, ..small_options() };
    let mut host = Host::fresh(1, options);
    let mut client = Client::default();
    host.submit(client.create(1));
    for (group, entries) in (2..).zip(groups) {
        host.submit(client.create(group));
        host.submit(client.append(group, entries));
    }
    let mut next = 1;
    for _ in 0..3 {
        fill_segment(&mut host, &mut client, 1, &mut next);
    }
    host.submit(client.compact(1, next - 1, 1));
    host.settle();
    (host, client, next)
}

/// Writes until the headroom is between 10 and 25 KB.
fn use_up(host: &mut Host, client: &mut Client, mut next: u64) {
    while host.log.stats().headroom_bytes > 25_000 {
        host.submit(client.append(1, vec![entry(next, 1, 9000)]));
        next += 1;
        while host.step(Some(Lane::Log)) {}
    }
    assert!(host.log.stats().headroom_bytes > 10_000);
}

/// Runs for some minutes, while the log keeps trying to create a segment.
fn some_minutes(host: &mut Host) -> Said {
    for _ in 0..1000 {
        host.step(None);
        host.pass_timer();
    }
    host.said()
}

/// Rewritten entries must not wait for a new segment, because all other records would wait behind
/// them, compaction records included.
#[test]
fn on_a_full_disk_compaction_is_not_blocked_by_rewrites() {
    let (mut host, mut client, next) = held_back_by(vec![entry(1, 1, 28_000)]);
    let used = host.disk.used();
    host.disk.set_capacity(Some(used));
    use_up(&mut host, &mut client, next);
    some_minutes(&mut host);
    host.log.set_log_bytes_target(512 << 10);
    assert!(some_minutes(&mut host).compaction_needed.contains(&GroupId(2)));
    host.submit(client.compact(2, 1, 1));
    let said = some_minutes(&mut host);
    assert_eq!(said.durable, [(0, client.id)]);
    assert_eq!(said.headroom.last(), Some(&Headroom::Ample), "segments are freed");
}

/// Compaction records are written behind pending submissions.
#[test]
fn pending_submissions_count_against_the_headroom() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    let used = host.disk.used();
    host.disk.set_capacity(Some(used));
    let mut next = 1;
    let mut write_until = |host: &mut Host, client: &mut Client, wanted| {
        while !host.said().headroom.contains(&wanted) {
            assert!(next < 1000, "{wanted:?} is never reported");
            host.submit(client.append(1, vec![entry(next, 1, 900)]));
            next += 1;
            for _ in 0..10 {
                host.step(None);
            }
        }
        next - 1
    };
    write_until(&mut host, &mut client, Headroom::Short);
    host.disk.stall(Lane::Log, true);
    let last = write_until(&mut host, &mut client, Headroom::Exhausted);
    host.disk.stall(Lane::Log, false);
    host.submit(client.compact(1, last, 1));
    assert_eq!(some_minutes(&mut host).durable.last(), Some(&(0, client.id)));
}

/// The same, if it is not known yet that the creation of a segment will fail.
#[test]
fn rewrites_leave_headroom_for_compaction_records() {
    let entries = (1..=28).map(|index| entry(index, 1, 900)).collect();
    let (mut host, mut client, next) = held_back_by(entries);
    host.disk.stall(Lane::Background, true);
    use_up(&mut host, &mut client, next);
    host.log.set_log_bytes_target(512 << 10);
    host.hand_over();
    let used = host.disk.used();
    host.disk.set_capacity(Some(used));
    host.disk.stall(Lane::Background, false);
    let said = some_minutes(&mut host);
    assert!(said.compaction_needed.contains(&GroupId(2)));
    assert_eq!(
        (host.log.stats().entries_rewritten, said.headroom.last()),
        (0, Some(&Headroom::Short))
    );
    host.submit(client.compact(2, 28, 1));
    assert_eq!(some_minutes(&mut host).durable, [(0, client.id)]);
}

/// On a full disk, reads one old entry of each of these sizes, of the groups from 2 on, while just under `left` bytes are left. A batch is
/// still being written, so submissions come before these entries in the next one.
fn about_to_rewrite(sizes: &[usize], left: u64) -> (Host, Client, u64) {
    let groups = sizes.iter().map(|bytes| vec![entry(1, 1, *bytes)]).collect();
    let (mut host, mut client, mut next) = held_back_by_groups(groups);
    let used = host.disk.used();
    host.disk.set_capacity(Some(used));
    while host.log.stats().headroom_bytes > left {
        while host.step(None) {}
        host.submit(client.append(1, vec![entry(next, 1, 900)]));
        next += 1;
    }
    assert!(host.disk.front(Lane::Log).is_some(), "a batch is being written");
    host.log.set_log_bytes_target(512 << 10);
    host.hand_over();
    assert!(host.step(Some(Lane::Background)), "the entries are read");
    while host.step(Some(Lane::Background)) {}
    (host, client, next)
}

/// The headroom sufficed when the rewriting began. Then a submission in the same batch takes most of it.
#[test]
fn a_rewrite_does_not_take_the_headroom_that_a_submission_has_left() {
    let (mut host, mut client, next) = about_to_rewrite(&[10_000], 30_000);
    host.submit(client.append(1, vec![entry(next, 1, 17_000)]));
    assert!(some_minutes(&mut host).compaction_needed.contains(&GroupId(2)));
    let stats = host.log.stats();
    assert_eq!(stats.entries_rewritten, 0);
    assert!(stats.headroom_bytes > 8 << 10, "{} bytes are left", stats.headroom_bytes);
    host.submit(client.compact(2, 1, 1));
    assert_eq!(some_minutes(&mut host).headroom.last(), Some(&Headroom::Ample));
}

/// The first entry is compacted after it was read. It no longer counts as live, so the rewriting goes on although it does not fit.
#[test]
fn submissions_do_not_wait_for_a_segment_that_only_a_rewrite_needs() {
    let (mut host, mut client, next) = about_to_rewrite(&[28_000, 900], 50_000);
    host.submit(client.compact(2, 1, 1));
    host.submit(client.append(1, vec![entry(next, 1, 25_000)]));
    some_minutes(&mut host);
    host.submit(client.append(1, vec![entry(next + 1, 1, 900)]));
    assert_eq!(some_minutes(&mut host).durable, [(0, client.id)]);
}

#[test]
fn a_group_with_many_old_entries_is_asked_to_compact() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    let mut next = 1;
    let mut asked = Vec::new();
    while asked.is_empty() {
        host.submit(client.append(1, vec![entry(next, 1, 20_000)]));
        next += 1;
        asked = host.settle().compaction_needed;
    }
    assert_eq!(asked, [GroupId(1)]);
    let before = host.log.stats().live_bytes;
    host.submit(client.compact(1, next - 1, 1));
    host.settle();
    assert!(host.log.stats().live_bytes < before);
    for _ in 0..5 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    assert!(segments(&mut host) <= 5, "{}", segments(&mut host));
    assert!(host.log.stats().segments_recycled >= 3);
}

/// Each start leaves a segment that is almost empty. The length of the log therefore counts the
/// size of the files, not the bytes written to them.
#[test]
fn repeated_starts_do_not_accumulate_segments() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    for index in 1..=30 {
        host.submit(client.append(1, vec![entry(index, 1, 100)]));
        some_minutes(&mut host);
        host = restart(host).0;
    }
    some_minutes(&mut host);
    assert!(segments(&mut host) <= 8, "{} segments", segments(&mut host));
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(1)].entries.len(), 30);
}

/// Right after a start, a group may have applied nothing yet and cannot compact its log.
#[test]
fn requests_are_repeated_while_the_log_is_too_long() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    let (mut next, mut asked) = (1, Vec::new());
    while asked.is_empty() {
        host.submit(client.append(1, vec![entry(next, 1, 20_000)]));
        next += 1;
        asked = host.settle().compaction_needed;
    }
    for _ in 0..3 {
        host.log.set_log_bytes_target(0);
        assert_eq!(host.settle().compaction_needed, [GroupId(1)]);
    }
}

#[test]
fn only_live_entries_are_rewritten() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    // Two of group 2's five entries are overwritten in a newer term. Then it is idle.
    host.submit(client.append(2, (1..=5).map(|index| entry(index, 1, 700)).collect()));
    host.submit(client.append(2, vec![entry(4, 2, 900)]));
    host.settle();
    let mut next = 1;
    for _ in 0..5 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    let stats = host.log.stats();
    assert!(stats.entries_rewritten >= 4, "{stats:?}");
    assert_eq!(stats.entries_rewritten % 4, 0, "overwritten entries are not rewritten");
    let first = FileName::new("log-0000000000000001.seg");
    assert!(host.disk.content(&first).is_none(), "the first segment is deleted");
    let (host, reopened) = restart(host);
    let found = &reopened.groups[&GroupId(2)].entries;
    let wanted = [entry(1, 1, 700), entry(2, 1, 700), entry(3, 1, 700), entry(4, 2, 900)];
    assert_eq!(found[..], wanted);
    // A second restart finds the same.
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(2)].entries[..], wanted);
}

#[test]
fn a_recreated_group_never_gets_entries_of_its_predecessor() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    host.submit(client.append(2, vec![entry(1, 1, 500)]));
    host.submit(client.submission(vec![
        GroupWrite::Drop { group: GroupId(2) },
        GroupWrite::Create { group: GroupId(2), replica: ReplicaId(900) },
    ]));
    let mine = Entry { payload: Bytes::from_static(b"mine"), ..entry(1, 1, 0) };
    host.submit(client.append(2, vec![mine.clone()]));
    host.settle();
    let mut next = 1;
    for _ in 0..5 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    assert!(host.log.stats().entries_rewritten > 0);
    let (_, reopened) = restart(host);
    let group = &reopened.groups[&GroupId(2)];
    assert_eq!(group.replica, ReplicaId(900));
    assert_eq!(group.entries, [mine]);
}

/// Recycled segments are full of old batches. None of their records may be read again.
#[test]
fn old_records_of_recycled_segments_are_never_valid() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    let mut next = 1;
    while host.log.stats().segments_recycled < 4 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    let recycled = host.disk.list().unwrap().into_iter().filter(|(name, _)| {
        let content = host.disk.content(name).unwrap();
        let own = u64::from_str_radix(&name.as_str()[4..20], 16).unwrap();
        let foreign = |at: usize| {
            content[at..].starts_with(b"RingfLog") && content[at + 16..at + 24] != own.to_le_bytes()
        };
        (0..content.len()).step_by(512).any(foreign)
    });
    assert!(recycled.count() > 0, "a recycled segment has old bytes");
    let (_, reopened) = restart(host);
    assert_eq!(reopened.findings, Vec::<String>::new());
    let group = &reopened.groups[&GroupId(1)];
    assert!(group.entries.iter().all(|entry| entry.index > group.base.applied.index));
    assert_eq!(group.base.applied.index, Index(next - 1));
}

#[test]
fn every_segment_holds_the_state_of_four_thousand_groups() {
    let options = LogOptions {
        segment_bytes: 4 << 20,
        groups_max: 4097,
        log_bytes_target: 8 << 20,
        ..small_options()
    };
    let mut host = Host::fresh(1, options);
    let mut client = Client::default();
    for group in 0..=4096 {
        host.submit(client.create(group));
    }
    for group in 0..=4096 {
        host.submit(client.append(group, vec![entry(1, 1, 100)]));
    }
    host.settle();
    let mut next = 2;
    while host.log.stats().live_bytes < 9 << 20 {
        host.submit(client.append(7, vec![entry(next, 1, 20_000)]));
        next += 1;
        host.settle();
    }
    let mut disk = host.disk;
    disk.power_loss(PowerLoss::LoseAll);
    let (_, reopened) = Host::start(disk, options).unwrap();
    assert_eq!(reopened.groups.len(), 4097);
    assert!(reopened.findings.is_empty());
    assert!(reopened.groups.values().all(|group| group.entries[0] == entry(1, 1, 100)));
    assert_eq!(reopened.groups[&GroupId(7)].entries.len() as u64, next - 1);
}

#[test]
fn entries_of_seventeen_mebibytes_fit_default_segments() {
    let options = LogOptions::new(1);
    assert!(options.payload_bytes_max() >= 17 << 20);
    let mut host = Host::fresh(1, options);
    let mut client = Client::default();
    host.submit(client.create(1));
    for index in 1..=5 {
        host.submit(client.append(1, vec![entry(index, 1, 17 << 20)]));
    }
    let said = host.settle();
    assert_eq!(said.durable.last(), Some(&(0, 6)));
    let mut disk = host.disk;
    disk.power_loss(PowerLoss::LoseAll);
    let (_, reopened) = Host::start(disk, options).unwrap();
    let lengths = reopened.groups[&GroupId(1)].entries.iter().map(|entry| entry.payload.len());
    assert!(lengths.eq([17 << 20; 5]));
}

/// A leader with larger segments accepts entries that do not fit into a usual segment here. If the
/// log failed on them, the leader would send them again after every start.
#[test]
fn an_entry_longer_than_a_segment_gets_a_longer_one() {
    const LONG: usize = 700 << 10;
    let options = small_options();
    assert!(LONG as u64 > 2 * options.segment_bytes);
    let mut host = Host::fresh(1, options);
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    host.submit(client.append(2, vec![entry(1, 1, LONG)]));
    for next in 1..=20 {
        host.submit(client.append(1, vec![entry(next, 1, if next % 4 == 0 { LONG } else { 900 })]));
        let said = host.settle();
        assert!(said.failed.is_none(), "{:?}", said.failed);
        assert_eq!(said.durable.last(), Some(&(0, client.id)));
        // The last batch is not proven durable by a later one, so a start carries it over.
        if next % 3 == 0 {
            host.disk.power_loss(PowerLoss::LoseAll);
            let (restarted, reopened) = Host::start(host.disk, options).unwrap();
            (host, client) = (restarted, Client::default());
            let lengths: Vec<_> =
                reopened.groups[&GroupId(1)].entries.iter().map(|e| e.payload.len()).collect();
            let wanted = (1..=next).map(|at| if at % 4 == 0 { LONG } else { 900 });
            assert!(wanted.eq(lengths), "after entry {next}");
            assert_eq!(reopened.groups[&GroupId(2)].entries, [entry(1, 1, LONG)]);
        }
    }
    // When the large entries are no longer needed, the long files are deleted.
    host.submit(client.compact(1, 20, 1));
    host.submit(client.compact(2, 1, 1));
    let mut next = 21;
    for _ in 0..4 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    let files = host.disk.list().unwrap();
    assert!(files.iter().all(|(_, length)| *length <= options.segment_bytes), "{files:?}");
}

#[test]
fn a_full_disk_delays_an_entry_longer_than_a_segment() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    let used = host.disk.used();
    host.disk.set_capacity(Some(used + (600 << 10)));
    host.submit(client.append(1, vec![entry(1, 1, 700 << 10)]));
    for _ in 0..1000 {
        host.step(None);
        host.pass_timer();
    }
    let said = host.said();
    assert!(said.failed.is_none() && said.durable.is_empty(), "{:?}", said.failed);
    host.disk.set_capacity(None);
    assert_eq!(host.settle().durable.last(), Some(&(0, client.id)));
}

/// With the largest number of groups that the settings allow, openings fit into segments, also
/// after several starts without a flush.
#[test]
fn as_many_groups_as_settings_allow_fit_every_segment() {
    let fits = |groups_max, segment_bytes| {
        // Only the length of group states may cause requests for compaction here.
        let log_bytes_target = 64 * segment_bytes;
        let options = LogOptions { segment_bytes, groups_max, log_bytes_target, ..small_options() };
        options.check().is_ok().then_some(options)
    };
    for groups in [64, 400, 4096] {
        let mut sizes = (64..2048).map(|pages| pages << 12);
        let options = sizes.find_map(|bytes| fits(groups, bytes)).unwrap();
        let mut host = Host::fresh(1, options);
        let mut client = Client::default();
        for group in 0..groups {
            host.submit(client.create(group));
        }
        let payload = usize::try_from(options.payload_bytes_max()).unwrap();
        let mut asked = false;
        for term in 1..=8 {
            for group in 0..groups {
                host.submit(client.append(group, vec![entry(term, term, 0)]));
            }
            // The largest entry fills a segment of its own and is soon compacted.
            for _ in 0..3 {
                host.submit(client.append(0, vec![entry(term, term, payload)]));
            }
            let said = host.settle();
            assert!(said.failed.is_none(), "{groups} groups, term {term}: {:?}", said.failed);
            asked |= said.compaction_needed.len() + 1 >= usize::try_from(groups).unwrap();
            let mut disk = host.disk;
            disk.power_loss(PowerLoss::LoseAll);
            let reopened;
            (host, reopened) = Host::start(disk, options).unwrap();
            assert_eq!(u32::try_from(reopened.groups.len()), Ok(groups));
            client = Client::default();
        }
        // With 64 groups, the smallest segment has space for many more terms.
        assert_eq!(asked, groups > 64, "{groups} groups");
    }
}

/// Every start without a flush adds a term to the group states. When they no longer fit, the next
/// start must refuse to run, rather than the log fail later.
#[test]
fn a_start_refuses_segments_too_small_for_the_group_states() {
    let options = LogOptions {
        groups_max: 300,
        segment_bytes: 320 << 10,
        log_bytes_target: 4 << 20,
        ..small_options()
    };
    let mut host = Host::fresh(1, options);
    for group in 0..300 {
        host.submit(Client { id: u64::from(group) }.create(group));
    }
    let down = (1..100).find_map(|term| {
        let mut client = Client::default();
        for group in 0..300 {
            host.submit(client.append(group, vec![entry(term, term, 0)]));
        }
        for _ in 0..4 {
            let payload = usize::try_from(options.payload_bytes_max()).unwrap();
            host.submit(client.append(0, vec![entry(term, term, payload)]));
        }
        assert!(host.settle().failed.is_none(), "term {term}");
        let mut disk = host.disk.clone();
        disk.power_loss(PowerLoss::LoseAll);
        match Host::start(disk, options) {
            Ok((started, _)) => host = started,
            Err(down) => return Some(down),
        }
        None
    });
    let down = down.expect("it cannot go on for ever");
    let LogError::SegmentTooSmall { needed, .. } = down.error else { panic!("{}", down.error) };
    let larger = LogOptions { segment_bytes: needed, log_bytes_target: 2 * needed, ..options };
    let (_, reopened) = Host::start(*down.disk, larger).unwrap();
    assert_eq!(reopened.groups.len(), 300);
}
