//! What a start finds, refuses and reports.

use ringfort_disk::{Disk, DiskOperation, FileName, Lane};
use ringfort_log::{
    DamageKind, GroupWrite, LogError, LogOptions, ReopenedGroup, ReopenedLog, load_payloads_of,
    reopen,
};
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_types::{GroupId, Index, Monotonic, ReplicaId};

use crate::support::client::{Client, entry, fill_segment, newest_used, restart};
use crate::support::host::{Host, small_options};

/// A flipped bit in the last batch is detected only if a marker follows.
#[test]
fn with_a_marker_damage_to_the_last_batch_is_detected() {
    for marked in [false, true] {
        let mut host = Host::fresh(1, small_options());
        let mut client = Client::default();
        host.submit(client.create(1));
        host.settle();
        host.submit(client.append(1, vec![entry(1, 1, 100)]));
        while host.step(None) {}
        if marked {
            host.settle();
        }
        let file = newest_used(&mut host);
        let payload = [1_u8; 100];
        let content = host.disk.content(&file).unwrap();
        let at = content.windows(100).position(|window| window == payload).unwrap();
        assert!(host.disk.flip_bit(&file, at as u64 + 50, 3));
        let (_, reopened) = restart(host);
        let group = &reopened.groups[&GroupId(1)];
        assert!(group.entries.is_empty());
        assert_eq!(reopened.findings.is_empty(), !marked);
        let lost = DamageKind::EntriesLost { first: Index(1), last: Index(1) };
        assert_eq!(group.damage.as_ref().map(|damage| damage.kind), marked.then_some(lost));
    }
}

/// A supervisor may restart a node again and again on a disk that others have filled. Every start
/// needs a segment, and power may fail at any of its operations.
#[test]
fn repeated_starts_work_on_a_full_disk() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    let mut next = 1;
    fill_segment(&mut host, &mut client, 1, &mut next);
    let mut disk = host.disk;
    disk.power_loss(PowerLoss::LoseAll);
    let used = disk.used();
    disk.set_capacity(Some(used));
    let expect_whole = |reopened: &ReopenedLog, next: u64| {
        assert!(reopened.findings.is_empty(), "{:?}", reopened.findings);
        let group = &reopened.groups[&GroupId(1)];
        assert!(group.damage.is_none());
        assert_eq!(group.entries.len() as u64, next - 1);
    };
    let mut cut_short = 0;
    for start in 0..12 {
        for operation in 0.. {
            let mut failing = disk.clone();
            failing.crash_in(operation);
            let Err(mut down) = Host::start(failing, small_options()) else { break };
            cut_short += 1;
            down.disk.power_loss(PowerLoss::Any);
            match Host::start(*down.disk, small_options()) {
                Ok((_, reopened)) => expect_whole(&reopened, next),
                Err(down) => panic!("start {start}, cut short at {operation}: {}", down.error),
            }
        }
        let (mut host, reopened) = match Host::start(disk, small_options()) {
            Ok(started) => started,
            Err(down) => panic!("start {start}: {}", down.error),
        };
        expect_whole(&reopened, next);
        // Every start of a node adds this.
        let mut client = Client::default();
        host.submit(client.append(1, vec![entry(next, 1, 100)]));
        next += 1;
        while host.log.stats().batches == 0 {
            assert!(host.step(Some(Lane::Log)));
        }
        disk = host.disk;
        disk.power_loss(PowerLoss::LoseAll);
        assert!(disk.used() <= used);
    }
    assert!(cut_short > 100, "{cut_short}");
}

#[test]
fn foreign_files_are_left_alone() {
    let mut disk = SimDisk::new(1);
    let names = ["snap-1-1", "identity", "LOCK", "log-1.seg", "log-000000000000000G.seg", "log-"];
    for name in names {
        disk.execute(&DiskOperation::Create(FileName::new(name))).unwrap();
    }
    let (mut host, _) = Host::start(disk, small_options()).unwrap();
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    let (host, _) = restart(host);
    for name in names {
        assert_eq!(host.disk.content(&FileName::new(name)), Some(&[][..]), "{name}");
    }
}

#[test]
fn a_log_under_another_salt_is_refused_and_not_touched() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    let mut disk = host.disk;
    disk.power_loss(PowerLoss::LoseAll);
    let before = disk.list().unwrap();
    let other = LogOptions { salt: 1, ..small_options() };
    let error = reopen(&mut disk, other, Monotonic(0)).unwrap_err();
    assert!(matches!(error, LogError::Unreadable { .. }), "{error}");
    assert_eq!(disk.list().unwrap(), before);
    let (_, reopened) = Host::start(disk, small_options()).unwrap();
    assert!(reopened.groups.contains_key(&GroupId(1)));
}

#[test]
fn invalid_options_are_named() {
    let bad = [
        LogOptions { segment_bytes: 1 << 10, ..small_options() },
        LogOptions { segment_bytes: (1 << 20) + 512, ..small_options() },
        LogOptions { log_bytes_target: 1, ..small_options() },
    ];
    let names = bad.map(|options| match reopen(&mut SimDisk::new(1), options, Monotonic(0)) {
        Err(LogError::Option { setting, .. }) => setting,
        other => panic!("{other:?}"),
    });
    assert_eq!(names, ["segment_bytes", "segment_bytes", "log_bytes_target"]);
}

/// This is why the segment before the active one is kept.
#[test]
fn damage_to_an_opening_loses_nothing() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    for group in 1..=8 {
        host.submit(client.create(group));
        host.submit(client.append(group, vec![entry(1, 1, 100)]));
        host.submit(client.compact(group, 1, 1));
    }
    let mut next = 2;
    for _ in 0..3 {
        fill_segment(&mut host, &mut client, 1, &mut next);
        host.submit(client.compact(1, next - 1, 1));
        host.settle();
    }
    let file = newest_used(&mut host);
    let length = host.disk.content(&file).unwrap()[64..68].try_into().unwrap();
    for offset in (0..u64::from(u32::from_le_bytes(length))).step_by(5) {
        let mut disk = host.disk.clone();
        assert!(disk.flip_bit(&file, offset, 4));
        let (_, reopened) = Host::start(disk, small_options()).unwrap();
        assert!(!reopened.findings.is_empty(), "offset {offset}");
        assert!(!reopened.groups_may_be_missing, "offset {offset}");
        assert_eq!(reopened.groups.len(), 8, "offset {offset}");
        for (id, group) in &reopened.groups {
            assert_eq!(group.damage, None, "group {id}, offset {offset}");
            let last = if id.0 == 1 { next - 1 } else { 1 };
            assert_eq!(group.base.applied.index, Index(last), "group {id}, offset {offset}");
        }
    }
}

/// A lost record may have replaced an older entry, which must not be returned then.
#[test]
fn what_a_lost_entry_may_have_replaced_is_lost_too() {
    for follower in [false, true] {
        let mut host = Host::fresh(1, small_options());
        let mut client = Client::default();
        host.submit(client.create(1));
        host.submit(client.append(1, (1..=3).map(|index| entry(index, 1, 50)).collect()));
        host.settle();
        let mut newer = vec![entry(2, 2, 77)];
        newer.extend(follower.then(|| entry(3, 2, 78)));
        host.submit(client.append(1, newer));
        host.settle();
        let file = newest_used(&mut host);
        let content = host.disk.content(&file).unwrap();
        let payload = content.windows(77).position(|window| window == [2; 77]).unwrap();
        assert!(host.disk.flip_bit(&file, payload as u64 - 15, 1), "in its index");
        let (_, reopened) = restart(host);
        let group = &reopened.groups[&GroupId(1)];
        let kind = group.damage.as_ref().expect("found").kind;
        if follower {
            // Entry 2 is useless without its predecessor, so it counts as lost too.
            assert_eq!(kind, DamageKind::EntriesLost { first: Index(2), last: Index(3) });
            assert_eq!(group.entries, [entry(1, 1, 50)]);
        } else {
            // No entry is known to be committed, so the lost record may have replaced any of them.
            assert_eq!(kind, DamageKind::EntriesLost { first: Index(1), last: Index(4) });
            assert!(group.entries.is_empty());
        }
    }
}

#[test]
fn damage_is_reported_until_the_group_is_dropped() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.append(1, vec![entry(1, 1, 50), entry(2, 1, 50), entry(3, 1, 50)]));
    host.settle();
    let file = newest_used(&mut host);
    let content = host.disk.content(&file).unwrap();
    let at = content.windows(50).position(|window| window == [2; 50]).unwrap() as u64;
    assert!(host.disk.flip_bit(&file, at, 0));
    let (mut host, reopened) = restart(host);
    let damage = reopened.groups[&GroupId(1)].damage.clone().expect("found");
    // Entry 3 is intact and was acknowledged, but is not returned without entry 2.
    assert_eq!(damage.kind, DamageKind::EntriesLost { first: Index(2), last: Index(3) });
    assert_eq!(reopened.groups[&GroupId(1)].entries, [entry(1, 1, 50)]);
    // A leader sends the lost entries again. The damage stays on record.
    host.submit(client.append(1, vec![entry(2, 2, 60)]));
    host.settle();
    let (mut host, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(1)].damage.as_ref(), Some(&damage));
    assert_eq!(reopened.groups[&GroupId(1)].entries, [entry(1, 1, 50), entry(2, 2, 60)]);
    host.submit(client.submission(vec![
        GroupWrite::Drop { group: GroupId(1) },
        GroupWrite::Create { group: GroupId(1), replica: ReplicaId(2) },
    ]));
    host.settle();
    let (_, reopened) = restart(host);
    assert_eq!(reopened.groups[&GroupId(1)].damage, None);
    assert_eq!(reopened.groups[&GroupId(1)].replica, ReplicaId(2));
}

/// With little memory, reopening leaves payloads on disk, and the group reads them when it is opened.
#[test]
fn payloads_that_reopening_leaves_on_disk_are_read_later() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    host.submit(client.create(2));
    let written: Vec<_> =
        (1..=60_u16).map(|index| entry(index.into(), 1, 40 * usize::from(index))).collect();
    for entry in &written {
        for group in [1, 2] {
            host.submit(client.append(group, vec![entry.clone()]));
        }
        host.settle();
    }
    for reopen_bytes_max in [0, 20_000, u64::MAX] {
        let mut disk = host.disk.clone();
        let options = LogOptions { reopen_bytes_max, ..small_options() };
        let (_log, mut reopened) = reopen(&mut disk, options, Monotonic(0)).unwrap();
        let groups = reopened.groups.values();
        let held: usize =
            groups.flat_map(|group| &group.entries).map(|entry| entry.payload.len()).sum();
        let all: usize = 2 * written.iter().map(|entry| entry.payload.len()).sum::<usize>();
        assert_eq!(held == all, reopen_bytes_max == u64::MAX, "{held} of {all} bytes");
        // Small ones are always held.
        assert!(held < 20_000 + all / 4 || held == all, "{held} of {all} bytes");
        // As many as fit, but at least one.
        let loaded = |reopened: &ReopenedLog| -> Vec<usize> {
            reopened.groups.values().map(ReopenedGroup::loaded).collect()
        };
        let before = loaded(&reopened);
        load_payloads_of(&mut disk, reopened.groups.values_mut(), 1);
        let is_scarce = usize::from(held != all);
        assert_eq!(loaded(&reopened), [before[0] + is_scarce, before[1]]);
        for group in reopened.groups.values_mut() {
            group.load_payloads(&mut disk).unwrap();
            assert_eq!(group.entries, written);
        }
    }
    // A payload that changes in the meantime is not used.
    let mut disk = host.disk.clone();
    let options = LogOptions { reopen_bytes_max: 0, ..small_options() };
    let (_log, mut reopened) = reopen(&mut disk, options, Monotonic(0)).unwrap();
    let file = newest_used(&mut host);
    let content = disk.content(&file).unwrap();
    let payload = written[50].payload.clone();
    let at = content.windows(payload.len()).position(|window| window == payload).unwrap() as u64;
    assert!(disk.flip_bit(&file, at, 0));
    load_payloads_of(&mut disk, reopened.groups.values_mut(), u64::MAX);
    assert!(reopened.groups.values_mut().any(|group| group.load_payloads(&mut disk).is_err()));
}
