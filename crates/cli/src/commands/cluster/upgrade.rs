//! `ringfort cluster upgrade finish`, and what `cluster status` says about an upgrade.

use ringfort_status::UpgradeView;

use super::change::print_outcome;
use crate::arguments::ChangeArguments;
use crate::commands::confirm::{Decision, confirm};
use crate::exit::{Exit, Failure};
use crate::output;

/// Finishes an upgrade. This cannot be taken back, so the user is asked, after a dry run has shown that it is possible.
pub(super) async fn finish(arguments: &ChangeArguments) -> Result<Exit, Failure> {
    let client = arguments.connection.client()?;
    let send = async |dry_run| {
        arguments.connection.call(&client, async || client.finish_upgrade(dry_run).await).await
    };
    if !arguments.dry_run && !arguments.yes {
        send(true).await?;
        let what = "finish the upgrade, after which no node can return to the earlier version";
        if let Decision::Stop(exit) = confirm(what, arguments)? {
            return Ok(exit);
        }
    }
    print_outcome(arguments, &send(arguments.dry_run).await?)?;
    Ok(Exit::Done)
}

/// The feature level, and why it does not rise, as lines.
pub(super) fn text(upgrade: &UpgradeView) -> String {
    let UpgradeView { feature_level, newest_feature_level, held_by, waits_for } = upgrade;
    if feature_level >= newest_feature_level {
        return format!("feature level {feature_level}\n");
    }
    let mut text = format!(
        "feature level {feature_level} of {newest_feature_level}: nodes can still return to the earlier version\n"
    );
    if !waits_for.is_empty() {
        text += &format!(
            "  the upgrade waits for {} to run, with the new version\n",
            output::list(waits_for)
        );
    }
    if !held_by.is_empty() {
        text += &format!(
            "  held by {} until `ringfort cluster upgrade finish`\n",
            output::list(held_by)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_why_the_level_does_not_rise() {
        let mut upgrade =
            UpgradeView { feature_level: 8, newest_feature_level: 8, ..UpgradeView::default() };
        assert_eq!(text(&upgrade), "feature level 8\n");
        upgrade.feature_level = 7;
        (upgrade.held_by, upgrade.waits_for) = (vec!["a".into()], vec!["c".into()]);
        assert_eq!(
            text(&upgrade).lines().collect::<Vec<_>>(),
            [
                "feature level 7 of 8: nodes can still return to the earlier version",
                "  the upgrade waits for c to run, with the new version",
                "  held by a until `ringfort cluster upgrade finish`",
            ]
        );
    }
}
