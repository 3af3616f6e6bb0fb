//! The check of a scheduled backup. After a loss, the check also looks for the newest backup that remains.

use std::path::Path;

use ringfort_status::backups::{GoodBackup, ScheduledBackup};

use super::listing::inspect;
use super::{Expected, ReadTurn, cluster_of, find_loss, name_of, path_of};
use crate::schedule::Proof;
use crate::{Encryption, EncryptionKey, Error, Target};

/// The search must end well within the time of a check, or else the loss itself would stay unknown.
const SEARCHED_MAX: usize = 16;

/// Looks for the files of a backup, as [`Step::Check`](crate::schedule::Step::Check) asks.
///
/// # Errors
/// The check could not be made, which proves nothing.
pub async fn check(
    target: &Target,
    last: &ScheduledBackup,
    key: Option<&EncryptionKey>,
    turn: ReadTurn,
) -> Result<Proof, Error> {
    let Some(why) = find_loss(target, expected(last, key), turn).await? else {
        return Ok(Proof::Whole);
    };
    Ok(match find_older(target, &last.backup.name, key).await {
        Ok(older) => Proof::Lost(why, older.map(Box::new)),
        Err(error) => Proof::Lost(
            format!("{why}, and the search for older backups has failed: {error}"),
            None,
        ),
    })
}

fn expected<'a>(stored: &'a ScheduledBackup, key: Option<&'a EncryptionKey>) -> Expected<'a> {
    Expected { name: &stored.backup.name, count: stored.files, bytes: stored.bytes, key }
}

/// The newest backup of the same cluster before the lost one that is complete, and passes a check. Names begin with their times.
async fn find_older(
    target: &Target,
    lost: &str,
    key: Option<&EncryptionKey>,
) -> Result<Option<ScheduledBackup>, Error> {
    let mut fulls = target.files(Path::new("")).await?;
    fulls.retain(|full| {
        let name = name_of(full);
        name.as_str() < lost && cluster_of(&name) == cluster_of(lost)
    });
    for full in fulls.into_iter().rev().take(SEARCHED_MAX) {
        let listed = inspect(target, full).await?.swap_remove(0);
        if listed.problem.is_some() || listed.is_partial || listed.lacks_range {
            continue;
        }
        let backup = GoodBackup {
            name: listed.name.clone(),
            unix_ms: listed.last_ms.unwrap_or(0),
            location: target.location_of(&path_of(&listed.name, 0)),
            is_encrypted: listed.encryption != Some(Encryption::Plain),
            has_exclusions: listed.has_exclusions,
            ..GoodBackup::default()
        };
        let (files, bytes) = (listed.points() as u64, listed.bytes);
        let older = ScheduledBackup { backup, files, bytes, ..ScheduledBackup::default() };
        if find_loss(target, expected(&older, key), ReadTurn::default()).await?.is_none() {
            return Ok(Some(older));
        }
    }
    Ok(None)
}
