//! Chooses the restore point, and finds the newest intact one if the chosen point fails.
//!
//! An older point never takes the place of a newer one unnoticed. If a damaged or unreadable point is known to be the newest, it is chosen,
//! so that the restore fails. If it may be the newest, a warning names its backup.
//! If different clocks choose different points, the operator has to decide.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ringfort_types::format_duration;

use super::listing::{footer, horizon};
use super::{Listed, Point, PointId, Problem, clocks, list, sequence_of};
use crate::replay::{Intact, Replay};
use crate::target::Stored;
use crate::{EncryptionKey, Error, Event, Observer, Phase, Target, Uncertainty, format_time};

/// The search for a time looks past this many unreadable files in a row. All files of an archived backup are unreadable.
const UNREADABLE_MAX: usize = 4;

/// Which restore point is meant. The default is the newest one.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// The newest one at or before this time.
    pub at_ms: Option<u64>,
    /// One of the cluster whose id begins like this.
    pub cluster: Option<String>,
    /// Exactly this one.
    pub point: Option<PointId>,
}

/// The point of one backup that fits a [`Choice`] best.
struct Candidate {
    name: String,
    /// The time of the point, or the last time that is known before it.
    unix_ms: u64,
    /// The backup may have a later point that fits too, whose time cannot be read.
    is_uncertain: bool,
    /// The point includes the file whose time cannot be read, so its restore will fail.
    is_unusable: bool,
    point: Point,
}

/// The points that fit a [`Choice`], one for each backup.
pub(crate) struct Candidates {
    best: Candidate,
    /// The newest first.
    others: Vec<Candidate>,
}

/// Finds a restore point. The observer gets a warning for each kind of backup that was ignored although it may be newer.
///
/// # Errors
/// No restore point fits, clocks disagree about the point, or the target has backups of several clusters.
pub async fn choose(
    target: &Target,
    choice: &Choice,
    now_ms: u64,
    observer: Observer<'_>,
) -> Result<Point, Error> {
    Ok(Candidates::find(target, choice, now_ms, observer).await?.best.point)
}

impl Candidates {
    /// See [`choose`].
    pub(crate) async fn find(
        target: &Target,
        choice: &Choice,
        now_ms: u64,
        observer: Observer<'_>,
    ) -> Result<Self, Error> {
        if let Some(id) = &choice.point {
            return Ok(Self { best: Candidate::named(target, id).await?, others: Vec::new() });
        }
        let is_named = target.file.is_some();
        let (usable, ignored): (Vec<_>, Vec<_>) =
            of_one_cluster(target, choice).await?.into_iter().partition(|backup| {
                is_named || !backup.is_partial && backup.problem != Some(Problem::Foreign)
            });
        let has_past =
            usable.iter().any(|old| old.first_ms.is_some_and(|at| at <= horizon(now_ms)));
        let default_ms = if has_past && !is_named { horizon(now_ms) } else { u64::MAX };
        let until_ms = choice.at_ms.unwrap_or(default_ms);
        let mut others = Vec::new();
        for backup in usable.iter().filter(|backup| backup.began_ms() <= Some(until_ms)) {
            others.push(Candidate::of(target, backup, until_ms, choice.at_ms.is_none()).await?);
        }
        // Among equal times, the backup that was made last wins.
        others.sort_by_key(|candidate| candidate.unix_ms);
        let mut best = others.pop();
        if usable.iter().any(|backup| backup.uncertainty.spread_ms() > 0) {
            best = by_all_clocks(target, &usable, best, choice.at_ms, now_ms).await?;
        }
        others.reverse();

        let best_ms = best.as_ref().map(|best| best.unix_ms);
        let future = usable.iter().filter(|backup| backup.is_from_future(now_ms));
        let ignores_future = until_ms != u64::MAX && best_ms <= Some(until_ms);
        warn(observer, future.map(|backup| &backup.name), |names| match ignores_future {
            true => format!(
                "restore points of {names} are dated in the future, and are ignored. If the clock of this machine is behind, correct it, or name the backup's file"
            ),
            false => format!(
                "restore points of {names} are dated in the future, so their order is uncertain. Check the clocks of this machine and of the machine that made the backup"
            ),
        });
        let newer =
            |backup: &&Listed| backup.first_ms > best_ms && backup.first_ms <= Some(until_ms);
        let partial = ignored.iter().filter(|backup| backup.is_partial).filter(newer);
        warn(observer, partial.map(|backup| &backup.name), |names| {
            format!("ignored {names}: a partial backup is restored only if you name its file")
        });
        let foreign = ignored.iter().filter(|backup| backup.problem == Some(Problem::Foreign));
        warn(observer, foreign.map(|backup| &backup.name), |names| {
            format!("ignored {names}: the content is not a backup of Ringfort")
        });
        let best = best.ok_or_else(|| no_point(target, choice, &usable))?;
        let uncertain = (!best.is_unusable).then_some(&best).into_iter().chain(&others);
        let uncertain = uncertain.filter(|other| other.is_uncertain && best.unix_ms < until_ms);
        warn(observer, uncertain.map(|other| &other.name), |names| {
            format!(
                "a damaged or unreadable file of {names} may have a newer restore point than the chosen one: see `ringfort backup list`"
            )
        });
        Ok(Self { best, others })
    }

    pub(crate) fn best(&self) -> &Point {
        &self.best.point
    }

    /// Adds the newest intact point to the error with which the best point has failed. `newest` is the last intact point before the
    /// failure. The other backups are read completely, so that the operator is not sent to a second damaged point.
    pub(crate) async fn with_remedy(
        &self,
        error: Error,
        mut newest: Option<Intact>,
        target: &Target,
        keys: &[EncryptionKey],
        observer: Observer<'_>,
    ) -> Error {
        let (why, kind): (_, fn(String) -> Error) = match error {
            Error::Damaged(why) => (why, Error::Damaged),
            Error::File(why) => (why, Error::File),
            other => return other,
        };
        for (number, other) in self.others.iter().enumerate() {
            let newest_ms = newest.as_ref().map(|point| point.unix_ms);
            if newest_ms >= Some(other.unix_ms) {
                break;
            }
            if number == 0 {
                let warning = "the chosen restore point cannot be restored. The other backups are now read, to find the newest intact point";
                observer(Event::Warning(warning.into()));
            }
            let mut replay = Replay::new(target, &other.point, keys, observer, Phase::Verify);
            match replay.read_all().await {
                Ok(()) => {}
                Err(Error::Target(outage)) => {
                    return kind(format!("{why}\nThe search for an intact point failed: {outage}"));
                }
                Err(error) => observer(Event::Warning(error.to_string())),
            }
            if replay.intact_ms() > newest_ms {
                newest = replay.intact();
            }
        }
        kind(match newest {
            Some(Intact { remedy, .. }) => {
                format!("{why}\nThe newest intact restore point {remedy}")
            }
            None if target.file.is_some() => why,
            None => format!("{why}\nNo earlier restore point could be verified"),
        })
    }
}

impl Candidate {
    async fn named(target: &Target, id: &PointId) -> Result<Self, Error> {
        let all = list(target).await?;
        let by_content = || all.iter().find(|backup| backup.own_name == id.backup);
        let backup = all.iter().find(|backup| backup.name == id.backup).or_else(by_content);
        let found = backup.and_then(|backup| {
            let last = match id.number {
                None => backup.files.len().checked_sub(1)?,
                Some(0) => 0,
                number => {
                    backup.files.iter().rposition(|file| sequence_of(&file.path) == number)?
                }
            };
            let (name, point) =
                (backup.name.clone(), Point { files: backup.files.get(..=last)?.to_vec() });
            Some(Self { name, unix_ms: 0, is_uncertain: false, is_unusable: false, point })
        });
        found.ok_or_else(|| {
            Error::Damaged(format!(
                "{} has no restore point {id}: see `ringfort backup list --points`",
                location(target)
            ))
        })
    }

    fn id(&self) -> PointId {
        let last_change = self.point.files.iter().skip(1).next_back();
        PointId {
            backup: self.name.clone(),
            number: last_change.map_or(Some(0), |file| sequence_of(&file.path)),
        }
    }

    /// Finds the last point at or before `until_ms`. With `wants_end`, an end whose time is unknown belongs to the point.
    async fn of(
        target: &Target,
        backup: &Listed,
        until_ms: u64,
        wants_end: bool,
    ) -> Result<Self, Error> {
        let (files, name) = (&backup.files, &backup.own_name);
        let (mut low, mut high, mut unix_ms) = match backup.last_ms {
            Some(last_ms) if last_ms <= until_ms => (files.len() - 1, files.len(), last_ms),
            _ => (0, files.len(), backup.began_ms().unwrap_or(0)),
        };
        // The labels of one backup rise.
        while high - low > 1 {
            let middle = low.midpoint(high);
            match first_label(target, &files[middle..], name).await? {
                Some(label) if label <= until_ms => (low, unix_ms) = (middle, label),
                _ => high = middle,
            }
        }
        let is_uncertain = match files.get(high) {
            Some(next) => {
                sequence_of(&next.path) != Some(high as u64)
                    || first_label(target, &files[high..=high], name).await?.is_none()
            }
            // The list of the changes may be what the store has refused.
            None => backup.last_ms.is_none() || low == 0 && backup.problem.is_some(),
        };
        let is_unusable = is_uncertain && wants_end && backup.last_ms.is_none();
        let end = if is_unusable { files.len() } else { high };
        let point = Point { files: files[..end].to_vec() };
        Ok(Self { name: backup.name.clone(), unix_ms, is_uncertain, is_unusable, point })
    }
}

/// Returns the point on which all clocks agree. `by_labels` is the choice if every label is right.
async fn by_all_clocks(
    target: &Target,
    all: &[Listed],
    by_labels: Option<Candidate>,
    at_ms: Option<u64>,
    now_ms: u64,
) -> Result<Option<Candidate>, Error> {
    let mut options = Vec::new();
    if let Some(at_ms) = at_ms {
        options.push(by_one_clock(target, all, at_ms, |it| it.later_ms.cast_signed()).await?);
        options.push(by_one_clock(target, all, at_ms, |it| -it.earlier_ms.cast_signed()).await?);
        options.insert(1, by_labels);
    } else {
        let newest = clocks::newest(all, now_ms);
        let labelled =
            all.iter().filter(|it| by_labels.as_ref().is_some_and(|best| best.name == it.name));
        if newest.is_empty()
            || labelled.chain(newest.clone()).all(|it| it.uncertainty.spread_ms() == 0)
        {
            return Ok(by_labels);
        }
        for backup in newest {
            options.push(Some(Candidate::of(target, backup, u64::MAX, true).await?));
        }
    }
    let mut seen = BTreeSet::new();
    options.retain(|option| seen.insert(option.as_ref().map(Candidate::id)));
    if options.len() == 1 {
        return Ok(options.remove(0));
    }
    let spread_ms = all.iter().map(|backup| backup.uncertainty.spread_ms()).max().unwrap_or(0);
    let mut lines = vec![format!(
        "clocks differed by up to {} while these backups were made, so it is uncertain which restore point is the newest{}. Nothing was changed. Choose a point, and check the result with --into:",
        format_duration(Duration::from_millis(spread_ms)),
        at_ms.map_or_default(|at_ms| format!(" at {}", format_time(at_ms)))
    )];
    lines.extend(
        options
            .iter()
            .flatten()
            .map(|it| format!("  --point {}  (labelled {})", it.id(), format_time(it.unix_ms))),
    );
    lines.extend(at_ms.map(|_| match options[0] {
        Some(_) => "The first point is early enough by every clock.".into(),
        None => "No point is early enough by every clock.".into(),
    }));
    lines
        .push("`ringfort backup list --points` shows all points with their numbers of keys".into());
    Err(Error::Usage(lines.join("\n")))
}

/// The newest point at a time, if `error_ms` has to be added to the labels of each backup.
async fn by_one_clock(
    target: &Target,
    all: &[Listed],
    at_ms: u64,
    error_ms: fn(Uncertainty) -> i64,
) -> Result<Option<Candidate>, Error> {
    let mut found = Vec::new();
    for backup in all {
        let until_ms = at_ms.saturating_add_signed(-error_ms(clocks::uncertainty(backup, all)));
        if backup.began_ms() <= Some(until_ms) {
            let candidate = Candidate::of(target, backup, until_ms, false).await?;
            found.push((until_ms.saturating_sub(candidate.unix_ms), candidate));
        }
    }
    Ok(found.into_iter().rev().min_by_key(|(age_ms, _)| *age_ms).map(|(_, candidate)| candidate))
}

/// The files of the point that a restore has begun with.
pub(crate) async fn find(target: &Target, name: &str, sequence: u64) -> Result<Point, Error> {
    let all = list(target).await?;
    // A stream has no name before it is read.
    let is_stream = |backup: &Listed| target.file.is_some() && backup.first_ms.is_none();
    let mut backups = all.iter().filter(|backup| backup.own_name == name || is_stream(backup));
    let files = backups.find_map(|backup| backup.files.get(..=usize::try_from(sequence).ok()?));
    let absent = || {
        Error::Usage(format!(
            "the interrupted restore needs the backup {name}, which is not there: name the same source as before. If the backup was deleted, resume on the machine where the restore ran, which has a copy in TMPDIR"
        ))
    };
    files.map(|files| Point { files: files.to_vec() }).ok_or_else(absent)
}

/// Lists the backups of the chosen cluster, and the files whose cluster is unknown.
async fn of_one_cluster(target: &Target, choice: &Choice) -> Result<Vec<Listed>, Error> {
    let mut all = list(target).await?;
    if let Some(wanted) = choice.cluster.as_ref().map(|wanted| wanted.to_ascii_lowercase()) {
        let is_meant = |id: &String| id.starts_with(&wanted) || wanted.starts_with(id);
        all.retain(|backup| backup.cluster.as_ref().map_or(target.file.is_none(), is_meant));
    }
    let clusters = BTreeSet::from_iter(all.iter().filter_map(|backup| backup.cluster.as_deref()));
    if clusters.len() > 1 {
        let clusters = ringfort_types::join_names(&Vec::from_iter(clusters), "and");
        return Err(Error::Usage(format!(
            "{} has backups of the clusters {clusters}: choose one with --cluster, or name a file. `ringfort backup list` shows them",
            location(target)
        )));
    }
    Ok(all)
}

fn no_point(target: &Target, choice: &Choice, usable: &[Listed]) -> Error {
    let shown = location(target);
    Error::Damaged(match (choice.at_ms, usable.iter().find_map(Listed::began_ms)) {
        (Some(at_ms), Some(first)) => format!(
            "{shown} has no restore point at or before {}: its first is at {}",
            format_time(at_ms),
            format_time(first)
        ),
        _ if choice.cluster.is_some() => {
            format!("{shown} has no backup of that cluster: see `ringfort backup list`")
        }
        _ => format!("{shown} has no backup to restore"),
    })
}

/// How messages name a target.
pub(crate) fn location(target: &Target) -> String {
    target.name_of(target.file.as_deref().unwrap_or(Path::new("")))
}

/// Gives one warning for any number of backups, so that an archive of old backups does not bury the other messages.
fn warn<'a>(
    observer: Observer<'_>,
    mut names: impl Iterator<Item = &'a String>,
    sentence: impl FnOnce(String) -> String,
) {
    let Some(first) = names.next() else { return };
    observer(Event::Warning(sentence(match names.count() {
        0 => first.escape_debug().to_string(),
        more => format!("{} and {more} more", first.escape_debug()),
    })));
}

/// The first label that can be read. Files of other backups do not count.
async fn first_label(target: &Target, files: &[Stored], name: &str) -> Result<Option<u64>, Error> {
    for file in files.iter().take(UNREADABLE_MAX) {
        match footer(target, file).await {
            Ok(Some(footer)) if footer.name() == name => return Ok(Some(footer.unix_ms)),
            Ok(_) | Err(Error::File(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
