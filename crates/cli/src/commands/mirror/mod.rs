//! `ringfort mirror`. The clusters carry out a command by themselves, so an interrupted one goes on.

mod lost;
mod lost_controls;
mod site;

use std::time::{Duration, Instant};

use ringfort_mirror::{Action, Command, NO_BACKUP_SCHEDULE, Status};
use ringfort_request::Cause;
use serde_json::json;

use self::site::Site;
use super::confirm::{Decision, confirm};
use crate::arguments::ChangeArguments;
use crate::arguments::mirror::{
    MirrorCommand, RejoinArguments, StartArguments, SwitchoverArguments,
};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

const PAIR_EVERY: Duration = Duration::from_millis(500);
const PAIR_TIMEOUT: Duration = Duration::from_secs(15);

/// The status to print, unless the user has declined.
type Ended = Result<Option<Status>, Failure>;

pub(super) async fn run(command: &MirrorCommand) -> Result<Exit, Failure> {
    let connection = command.connection();
    let own = Site::own(connection)?;
    let ended = match command {
        MirrorCommand::Status(_) => own.status().await.map(Some),
        MirrorCommand::Start(arguments) => start(&own, arguments).await,
        MirrorCommand::Switchover(arguments) => switchover(&own, arguments).await,
        MirrorCommand::Promote(arguments) => {
            promote(&own, arguments.accept_loss, arguments.change.dry_run).await
        }
        MirrorCommand::Rejoin(arguments) => rejoin(&own, arguments).await,
        MirrorCommand::Resync(arguments) => {
            let resync = Command {
                accept_loss: arguments.accept_loss,
                ..order(Action::Resync, &arguments.source.from)
            };
            confirmed(&own, &resync, &arguments.change).await
        }
        MirrorCommand::Stop(change) => {
            told(&own, &order(Action::Stop, &[]), change.dry_run).await.map(Some)
        }
    };
    let Some(status) = ended.map_err(|failure| failure.in_format(connection.output))? else {
        return Ok(Exit::NotDone);
    };
    match connection.output {
        Format::Json => output::print_answer(&json!(status)),
        Format::Table => output::print_answer(&text(&status)),
    }
    check_promoted(command, &status).map_err(|failure| failure.in_format(connection.output))
}

/// `--accept-loss` accepts the data of an earlier moment, and not a value that the primary has never had.
fn check_promoted(command: &MirrorCommand, status: &Status) -> Result<Exit, Failure> {
    const DIVERGED: &str = "this cluster is the primary and accepts writes, but at least one key differs from the old primary: check your data, or restore a backup";
    match command {
        MirrorCommand::Promote(it) if status.has_diverged && !it.change.dry_run => {
            Err(Failure::new(Exit::No, DIVERGED))
        }
        _ => Ok(Exit::Done),
    }
}

fn text(status: &Status) -> String {
    let mut lines = vec![status.summary()];
    let other = if status.role == "primary" { "other cluster" } else { "primary" };
    lines.extend((!status.peer.is_empty()).then(|| format!("{other}: {}", status.peer.join(", "))));
    lines.extend(status.failure.iter().map(|failure| format!("last command: {failure}")));
    lines.extend(status.problem.iter().map(|problem| format!("warning: {problem}")));
    lines.extend(
        status.lacks_backup_schedule.then(|| format!("note: this cluster {NO_BACKUP_SCHEDULE}")),
    );
    lines.join("\n")
}

/// A command whose loss, if it has any, the user has accepted.
fn order(action: Action, peer: &[String]) -> Command {
    Command { accept_loss: true, ..Command::new(action, peer.to_vec()) }
}

/// Sends a command, and says what it does.
async fn told(site: &Site<'_>, command: &Command, dry_run: bool) -> Result<Status, Failure> {
    let status = site.command(command, dry_run).await?;
    let effect = status.effect.as_deref().unwrap_or_default();
    output::say(&if dry_run {
        format!("dry run, nothing was changed: {effect}")
    } else {
        effect.to_owned()
    });
    Ok(status)
}

/// The same after the user has confirmed it.
async fn confirmed(site: &Site<'_>, command: &Command, change: &ChangeArguments) -> Ended {
    if !change.dry_run && !change.yes {
        let effect = site.command(command, true).await?.effect.unwrap_or_default();
        if let Decision::Stop(_) = confirm(&format!("mean that {effect}"), change)? {
            return Ok(None);
        }
    }
    told(site, command, change.dry_run).await.map(Some)
}

async fn start(
    own: &Site<'_>,
    StartArguments { source, advertise, drill, replace_mirror, change }: &StartArguments,
) -> Ended {
    let own_id = own.id().await;
    let start = Command {
        drill: *drill,
        replace_mirror: *replace_mirror,
        ..order(Action::Start, &source.from)
    };
    // A dry run answers with the present status.
    let ends_drill = !drill && !source.from.is_empty() && own.command(&start, true).await?.drill;
    let status = match ends_drill {
        true => confirmed(own, &start, change).await?,
        false => Some(told(own, &start, change.dry_run).await?),
    };
    let Some(status) = status else { return Ok(None) };
    if change.dry_run {
        return Ok(Some(status));
    }
    if status.drill {
        return own.leaves(&["starting"]).await.map(Some);
    }
    // The primary is told first: a mirror that turns authentication on may no longer take these credentials.
    let primary = own.at(&status.peer)?;
    // A mirror that only goes on keeps the address that the primary has for it.
    let is_known = async || source.from.is_empty() && knows(&primary, own_id.as_deref()).await;
    let urls =
        if advertise.is_empty() && !is_known().await { own.urls() } else { advertise.clone() };
    let paired = pair(&primary, &urls, *replace_mirror).await;
    // A start that the cluster has given up is also the reason why the pairing has failed.
    let status = own.leaves(&["starting"]).await?;
    paired.map(|()| Some(status))
}

/// Tells a primary where its mirror is. The mirror lets it in only once it has copied the users.
async fn pair(primary: &Site<'_>, urls: &[String], may_replace: bool) -> Result<(), Failure> {
    let (began, mut attempts) = (Instant::now(), tokio::time::interval(PAIR_EVERY));
    let mut command = order(Action::Pair, urls);
    while let Err(failure) = primary.command(&command, false).await {
        if failure.cause == Some(Cause::NeedsConfirmation) && may_replace && !command.replace_mirror
        {
            // It is sent only on demand, because a primary is upgraded after its mirror, and version 0.4.0 refuses the member.
            command.replace_mirror = true;
        } else if failure.cause != Some(Cause::PeerDenied) || began.elapsed() > PAIR_TIMEOUT {
            let message = format!(
                "this cluster is a mirror, but the pairing has failed, so the primary may not fence itself after a promotion. Correct the cause, and run `ringfort mirror start` here, with --advertise if the primary needs other addresses for this cluster: {}",
                failure.into_message()
            );
            return Err(Failure::new(Exit::Unknown, message));
        }
        attempts.tick().await;
    }
    Ok(())
}

async fn switchover(
    own: &Site<'_>,
    SwitchoverArguments { to, change }: &SwitchoverArguments,
) -> Ended {
    let status = own.status().await?;
    if !to.is_empty() && is_primary_already(own, &status, &own.at(to)?).await {
        output::say("that cluster is the primary already");
        return Ok(Some(status));
    }
    let other = (status.role == "mirror" && status.state != "handed_over")
        .then(|| own.at(&status.peer))
        .transpose()?;
    let (primary, mut to) = (other.as_ref().unwrap_or(own), to.clone());
    if to.is_empty() && other.is_some() && !knows(primary, own.id().await.as_deref()).await {
        to = own.urls();
    }
    let begun = confirmed(primary, &order(Action::Switchover, &to), change).await?;
    if begun.is_none() || change.dry_run {
        return Ok(begun);
    }
    let ended = primary.leaves(&["handing_over", "handed_over"]).await?;
    if ended.state != "following" {
        return Err(Failure::not_done(format_args!(
            "the switchover has not succeeded: {}",
            text(&ended)
        )));
    }
    let address = ended.peer.first().map_or("", String::as_str);
    output::say(&format!("the cluster at {address} is now the primary"));
    own.status().await.map(Some)
}

/// Whether a primary says that this cluster is its mirror.
async fn knows(primary: &Site<'_>, id: Option<&str>) -> bool {
    id.is_some()
        && primary.status().await.is_ok_and(|status| status.peer_cluster_id.as_deref() == id)
}

/// Only the primary has to reach the target. If this look fails wrongly, the primary refuses to hand over to itself.
async fn is_primary_already(own: &Site<'_>, status: &Status, target: &Site<'_>) -> bool {
    let serves =
        |theirs: Status| theirs.state == "serving" && theirs.generation == status.generation;
    target.status().await.is_ok_and(serves)
        && (status.role == "mirror" || own.id().await == target.id().await)
}

async fn promote(own: &Site<'_>, accepts_loss: bool, dry_run: bool) -> Ended {
    if !accepts_loss && !dry_run {
        let effect =
            own.command(&order(Action::Promote, &[]), true).await?.effect.unwrap_or_default();
        return Err(Failure::usage(format_args!(
            "nothing was changed. With --accept-loss, {effect}"
        )));
    }
    let status = told(own, &order(Action::Promote, &[]), dry_run).await?;
    Ok(Some(if dry_run { status } else { own.leaves(&["opening"]).await? }))
}

async fn rejoin(own: &Site<'_>, arguments: &RejoinArguments) -> Ended {
    let RejoinArguments { source, change, .. } = arguments;
    let status = own.status().await?;
    if status.role == "mirror" {
        output::say("this cluster is a mirror already, and no file was written");
        return Ok(Some(status));
    }
    let file = lost::File::open(arguments)?;
    let status = own.command(&order(Action::Fence, &source.from), change.dry_run).await?;
    if change.dry_run {
        output::say(
            "dry run, nothing was changed: this cluster would refuse writes, save the lost writes, delete its data, and copy the primary",
        );
        return Ok(Some(status));
    }
    let primary = own.at(&own.leaves(&["fencing"]).await?.peer)?;
    output::say(&file.save(own, &primary).await?);
    let status = told(own, &order(Action::Rejoin, &[]), false).await?;
    if primary.status().await.is_ok_and(|theirs| theirs.peer.is_empty()) {
        pair(&primary, &own.urls(), false).await?;
    }
    Ok(Some(status))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: MirrorCommand,
    }

    #[test]
    fn only_a_promotion_that_keeps_a_wrong_value_exits_with_1() {
        for (line, has_diverged, expected) in [
            ("mirror promote --accept-loss", true, Exit::No),
            ("mirror promote --accept-loss", false, Exit::Done),
            ("mirror promote --dry-run", true, Exit::Done),
            ("mirror status", true, Exit::Done),
        ] {
            let command = Line::parse_from(line.split(' ')).command;
            let result = check_promoted(&command, &Status { has_diverged, ..Status::default() });
            assert_eq!(result.unwrap_or_else(|failure| failure.exit), expected, "{line}");
        }
    }
}
