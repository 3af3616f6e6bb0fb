//! Files and their targets, without a cluster.

use std::path::{Path, PathBuf};

use ringfort_request::{Change, Cut, ShardCut};

use crate::format::{Entry, Manifest, Start, Writer, has_valid_checksums};
use crate::target::Stored;
use crate::{
    Choice, EncryptionKey, Error, Place, Retention, Target, Verified, choose, list, repository,
    verify,
};

/// A point whose label ends like this lacks a range.
const LACKING: u64 = 77;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).unwrap();
    bytes
}

fn open(path: &Path) -> Target {
    Target::open(&Place::Local(path.into()), false, false).unwrap()
}

pub(crate) async fn read(
    path: &Path,
    at_ms: Option<u64>,
    key: Option<&EncryptionKey>,
) -> Result<Verified, Error> {
    let target = open(path);
    let point =
        choose(&target, &Choice { at_ms, ..Choice::default() }, crate::now_ms(), &|_| {}).await?;
    verify(&target, &point, key.cloned().as_slice(), &|_| {}).await
}

async fn passes_without_key(path: &Path) -> bool {
    let source = open(path).read(&Stored { path: path.into(), bytes: 0 }).unwrap();
    has_valid_checksums(source).await.unwrap()
}

/// Follows the remedy at the end of a message about damage, and returns the label of the point that it names.
async fn follow_remedy(message: &str) -> u64 {
    let remedy = message.rsplit_once(", restore ").and_then(|(_, it)| it.split_once(" --point "));
    let (file, id) = remedy.expect(message);
    let choice = Choice { point: Some(id.parse().unwrap()), ..Choice::default() };
    let target = open(Path::new(file));
    let point = choose(&target, &choice, crate::now_ms(), &|_| {}).await.unwrap();
    verify(&target, &point, &[], &|_| {}).await.unwrap().unix_ms
}

/// Writes a backup whose points have these labels.
pub(crate) async fn write(
    directory: &Path,
    cluster: &str,
    is_automatic: bool,
    labels: &[u64],
) -> String {
    let (target, name) =
        (open(directory), repository::new_name(labels[0], cluster, is_automatic, random()));
    for (sequence, unix_ms) in (0..).zip(labels.iter().copied()) {
        let sink = target.create(&repository::path_of(&name, sequence), true).await.unwrap();
        let start = Start { shards: 1, name: name.clone(), sequence, ..Start::default() };
        let mut writer = Writer::new(sink, None, &start, random()).unwrap();
        writer
            .add(&Entry {
                change: Change { key: "k".into(), ..Change::default() },
                ..Entry::default()
            })
            .await
            .unwrap();
        let mut cut = Cut { shards: vec![ShardCut::default()], ..Cut::default() };
        cut.shards[0].figures.restoring = (unix_ms % 1000 == LACKING).then(|| "r/".into());
        writer
            .finish(&Manifest { unix_ms, cut, copies: vec![0], ..Manifest::default() })
            .await
            .unwrap();
    }
    name
}

#[tokio::test]
async fn every_changed_missing_or_added_byte_is_noticed() {
    let (home, key) =
        (tempfile::tempdir().unwrap(), EncryptionKey::read(&fixture("key.txt")).unwrap());
    let encrypted = list(&open(&fixture("encrypted-v1"))).await.unwrap().remove(0).name;
    for (name, key) in
        [("plain-v1.rfb".into(), None), (format!("encrypted-v1/{encrypted}.rfb"), Some(&key))]
    {
        let (whole, path) = (std::fs::read(fixture(&name)).unwrap(), home.path().join("file"));
        assert_eq!(read(&fixture(&name), None, key).await.unwrap().keys, 2);
        assert!(passes_without_key(&fixture(&name)).await);
        let flipped = |at: usize| {
            Vec::from_iter(
                whole
                    .iter()
                    .enumerate()
                    .map(|(place, byte)| byte ^ u8::from(place == at) << (at % 8)),
            )
        };
        let changed = (0..whole.len()).flat_map(|at| [flipped(at), whole[..at].to_vec()]);
        for bytes in changed.chain([[&whole[..], b"\n"].concat(), whole.repeat(2)]) {
            std::fs::write(&path, &bytes).unwrap();
            let result = read(&path, None, key).await;
            assert!(matches!(result, Err(Error::Damaged(_))), "{result:?} of {bytes:?}");
            assert!(!passes_without_key(&path).await, "{bytes:?}");
        }
    }
}

#[tokio::test]
async fn a_time_chooses_the_newest_point_that_is_not_later() {
    let home = tempfile::tempdir().unwrap();
    write(home.path(), "aaaaaaaa", false, &[1000, 2000, 3000, 4000, 5500]).await;
    write(home.path(), "aaaaaaaa", false, &[5000, 6000]).await;
    for (at_ms, chosen) in [
        (999, None),
        (1000, Some(1000)),
        (3999, Some(3000)),
        (5200, Some(5000)),
        (5600, Some(5500)),
        (u64::MAX, Some(6000)),
    ] {
        assert_eq!(
            read(home.path(), Some(at_ms), None).await.ok().map(|point| point.unix_ms),
            chosen,
            "{at_ms}"
        );
    }
}

#[tokio::test]
async fn a_missing_foreign_or_truncated_file_ends_the_usable_points() {
    let (home, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let names = [
        write(home.path(), "aaaaaaaa", false, &[1000, 2000, 3000, 4000]).await,
        write(other.path(), "aaaaaaaa", false, &[1, 2, 3]).await,
    ];
    let (third, foreign) = (
        home.path().join(repository::path_of(&names[0], 2)),
        other.path().join(repository::path_of(&names[1], 2)),
    );
    let whole = std::fs::read(&third).unwrap();
    for (content, problem) in [
        (Some(whole[..100].to_vec()), "is truncated"),
        (std::fs::read(&foreign).ok(), "belongs to another backup"),
        (None, "0000000002.rfb is missing"),
    ] {
        content
            .map_or_else(|| std::fs::remove_file(&third), |content| std::fs::write(&third, content))
            .unwrap();
        let error = read(home.path(), None, None).await.unwrap_err().to_string();
        assert!(error.contains(problem) && error.contains("1970-01-01T00:00:02.000Z"), "{error}");
        assert_eq!(follow_remedy(&error).await, 2000, "{problem}");
        assert_eq!(read(home.path(), Some(2000), None).await.unwrap().unix_ms, 2000, "{problem}");
    }
    assert!(read(&foreign, None, None).await.unwrap_err().to_string().contains("has only changes"));
}

#[tokio::test]
async fn a_renamed_file_is_known_by_its_content_and_spared_by_retention() {
    let home = tempfile::tempdir().unwrap();
    let (target, mut names) = (open(home.path()), Vec::new());
    for (cluster, file, unix_ms) in [("a", "one-auto.rfb", 1000), ("b", "two.rfb", 2000)] {
        let name = write(home.path(), &cluster.repeat(8), true, &[unix_ms]).await;
        std::fs::rename(home.path().join(repository::path_of(&name, 0)), home.path().join(file))
            .unwrap();
        names.push(name);
    }
    let error = read(home.path(), None, None).await.unwrap_err().to_string();
    assert!(error.contains("clusters aaaaaaaa and bbbbbbbb"), "{error}");
    let choice = Choice { cluster: Some("a".into()), ..Choice::default() };
    let chosen = choose(&target, &choice, u64::MAX, &|_| {}).await.unwrap();
    assert_eq!(chosen.files, repository::find(&target, &names[0], 0).await.unwrap().files);
    let newest = write(home.path(), "aaaaaaaa", true, &[3000]).await;
    let keep = crate::Retention { count: 1, every: None };
    repository::rotate(&target, &newest, keep, u64::MAX, &|_| {}).await.unwrap();
    assert_eq!(list(&target).await.unwrap().len(), 3);
}

#[tokio::test]
async fn retention_spares_what_may_be_needed() {
    const DAY: u64 = 24 * 3_600_000;
    let home = tempfile::tempdir().unwrap();
    let mut names = Vec::new();
    // The clock was set back before the last one.
    for (cluster, is_automatic, day) in [
        ("b", true, 1),
        ("a", false, 2),
        ("a", true, 3),
        ("a", true, 4),
        ("a", true, 5),
        ("a", true, 6),
        ("a", true, 0),
    ] {
        names.push(
            write(
                home.path(),
                &cluster.repeat(8),
                is_automatic,
                &[day * DAY, day * DAY + 1 + u64::from(day == 6) * (LACKING - 1)],
            )
            .await,
        );
    }
    std::fs::write(home.path().join(repository::path_of(&names[4], 0)), "damaged").unwrap();
    let daily = Some(std::time::Duration::from_millis(DAY));
    for (count, every, day, left) in [
        (3, None, 9, &[6, 0, 1, 2, 3, 4, 5][..]),
        (1, daily.map(|day| 10 * day), 7, &[6, 0, 1, 2, 3, 4, 5]),
        (2, daily, 9, &[6, 0, 1, 3, 4, 5]),
        (1, None, 6, &[6, 0, 1, 5]),
        (1, None, 9, &[6, 0, 1]),
    ] {
        repository::rotate(
            &open(home.path()),
            &names[6],
            Retention { count, every },
            day * DAY,
            &|_| {},
        )
        .await
        .unwrap();
        let listed = list(&open(home.path())).await.unwrap().into_iter().map(|backup| backup.name);
        assert_eq!(
            Vec::from_iter(listed),
            Vec::from_iter(left.iter().map(|at| names[*at].clone()))
        );
        assert_eq!(home.path().read_dir().unwrap().count(), 2 * left.len());
    }
}

#[tokio::test]
async fn a_file_states_how_far_the_clocks_differed() {
    let path = fixture("clocks-v1.rfb");
    let point = read(&path, None, None).await.unwrap();
    assert_eq!((point.uncertainty.earlier_ms, point.uncertainty.later_ms), (0, 600_000));
    let error = read(&path, Some(point.unix_ms + 599_999), None).await.unwrap_err().to_string();
    assert!(error.contains("No point is early enough by every clock"), "{error}");
    read(&path, Some(point.unix_ms + 600_000), None).await.unwrap();
}

#[tokio::test]
async fn the_remedy_for_damage_works_although_clocks_differed() {
    let (home, source) = (tempfile::tempdir().unwrap(), fixture("clocks-v1.rfb"));
    let intact = read(&source, None, None).await.unwrap();
    let [full, change] = [0, 1].map(|it| home.path().join(repository::path_of(&intact.name, it)));
    std::fs::create_dir(change.parent().unwrap()).unwrap();
    std::fs::copy(source, &full).unwrap();
    std::fs::write(change, "damaged").unwrap();
    let error = read(&full, None, None).await.unwrap_err().to_string();
    assert_eq!(follow_remedy(&error).await, intact.unix_ms);
}

/// Version 0.3.0 wrote this backup, and cannot read it: values of 5 MB share their blocks with changes of job queues.
#[tokio::test]
async fn a_backup_with_large_values_beside_job_queues_is_read() {
    assert_eq!(read(&fixture("large-v1.rfb"), None, None).await.unwrap().keys, 7);
}
