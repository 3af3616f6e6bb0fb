//! Refuses the clusters, mirrors and backup commands that are older than [`FeatureLevel::FLOOR`].
//!
//! A refusal has the code `conflict`, so a mirror shows it in its status, keeps its position, and tries again. It has no cause, because
//! released clients would show the general sentence of that cause instead of the text.

use ringfort_types::FeatureLevel;

use crate::{BackupRead, Code, Description, Refusal};

/// The first release with the level [`FeatureLevel::FLOOR`].
pub const RELEASE: &str = "Ringfort 0.4.0";
/// The level of a cluster that answers the calls of backups, and states no level.
const UNSTATED_LEVEL: u32 = 5;

/// Checks the active level of a cluster that a backup, a restore or a mirror works with. `name` is what the refusal calls that cluster.
///
/// # Errors
/// The cluster runs an older release, or has not finished its upgrade.
pub fn check_cluster(cluster: &Description, name: &str) -> Result<(), Refusal> {
    let level = if cluster.feature_level == 0 { UNSTATED_LEVEL } else { cluster.feature_level };
    if level >= FeatureLevel::FLOOR.0.into() {
        return Ok(());
    }
    Err(refusal(
        &format!("{name} has feature level {level}"),
        &format!("upgrade {name} to {RELEASE} or later, and finish that upgrade"),
    ))
}

/// Checks the sender of a read. Every backup, mirror and new restore reads a shard before it stores anything.
///
/// # Errors
/// The sender is of an older release, and would misread some changes of job queues.
pub fn check_reader(read: &BackupRead) -> Result<(), Refusal> {
    if read.knows_cancellations {
        return Ok(());
    }
    let level = UNSTATED_LEVEL + u32::from(read.knows_queues);
    Err(refusal(
        &format!("the mirror or the backup command that sent this read has feature level {level}"),
        &format!("upgrade it to {RELEASE} or later, and finish the upgrade of a mirror"),
    ))
}

fn refusal(finding: &str, step: &str) -> Refusal {
    let (floor, newest) = (FeatureLevel::FLOOR.0, FeatureLevel::NEWEST.0);
    let detail = format!(
        "{finding}, but a version with level {newest} needs at least level {floor}: {step}"
    );
    Refusal::not_applied(Code::Conflict, detail)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn a_cluster_below_the_floor_is_refused_with_both_levels_and_the_upgrade_step() {
        let check = |feature_level| {
            check_cluster(&Description { feature_level, ..Description::default() }, "the source")
        };
        assert_eq!([7, 8, 1000].map(check), [Ok(()), Ok(()), Ok(())]);
        for (stated, level) in [(0, 5), (4, 4), (6, 6)] {
            let detail = format!(
                "the source has feature level {level}, but a version with level {} needs at least level 7: upgrade the source to Ringfort 0.4.0 or later, and finish that upgrade",
                FeatureLevel::NEWEST.0
            );
            assert_eq!(check(stated), Err(Refusal::not_applied(Code::Conflict, detail)));
        }
    }

    #[test]
    fn a_read_passes_only_with_the_fields_that_the_release_of_the_floor_sends() {
        let check = |bytes: &[u8]| check_reader(&BackupRead::decode(bytes).unwrap());
        let released = b"\x48\x01\x50\x01";
        assert_eq!(BackupRead::of_this_version().encode_to_vec(), released);
        assert_eq!(check(released), Ok(()));
        for (bytes, level) in [(&b""[..], "feature level 5"), (b"\x48\x01", "feature level 6")] {
            let Refusal { code, detail, .. } = check(bytes).unwrap_err();
            assert_eq!(code, Code::Conflict);
            assert!(detail.contains(level) && detail.contains(RELEASE), "{detail}");
        }
    }
}
