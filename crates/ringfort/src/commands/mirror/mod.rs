//! `ringfort mirror`. The clusters carry out a command by themselves, so an interrupted one goes on.

mod lost;
mod site;

use ringfort_mirror::{Action, Status};
use serde_json::json;

use self::site::Site;
use super::confirm::{Decision, confirm};
use crate::arguments::ChangeArguments;
use crate::arguments::mirror::{
    MirrorCommand, RejoinArguments, StartArguments, SwitchoverArguments,
};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// The status to print, unless the user has declined.
type Ended = Result<Option<Status>, Failure>;

pub(super) async fn run(command: &MirrorCommand) -> Result<Exit, Failure> {
    let connection = match command {
        MirrorCommand::Status(connection) => connection,
        MirrorCommand::Start(arguments) => &arguments.change.connection,
        MirrorCommand::Switchover(arguments) => &arguments.change.connection,
        MirrorCommand::Promote(arguments) => &arguments.change.connection,
        MirrorCommand::Rejoin(arguments) => &arguments.change.connection,
        MirrorCommand::Resync(arguments) => &arguments.change.connection,
        MirrorCommand::Stop(change) => &change.connection,
    };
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
            confirmed(&own, Action::Resync, &arguments.source.from, &arguments.change).await
        }
        MirrorCommand::Stop(change) => {
            told(&own, Action::Stop, &[], change.dry_run).await.map(Some)
        }
    };
    let Some(status) = ended.map_err(|failure| failure.in_format(connection.output))? else {
        return Ok(Exit::NotDone);
    };
    match connection.output {
        Format::Json => output::print_answer(&json!(status)),
        Format::Table => output::print_answer(&text(&status)),
    }
    Ok(Exit::Done)
}

fn text(status: &Status) -> String {
    let mut lines = vec![status.summary()];
    lines.extend(
        (!status.peer.is_empty()).then(|| format!("other cluster: {}", status.peer.join(", "))),
    );
    lines.extend(status.failure.iter().map(|failure| format!("last command: {failure}")));
    lines.extend(status.problem.iter().map(|problem| format!("warning: {problem}")));
    lines.join("\n")
}

/// Sends a command, and says what it does.
async fn told(
    site: &Site<'_>,
    action: Action,
    peer: &[String],
    dry_run: bool,
) -> Result<Status, Failure> {
    let status = site.command(action, peer, dry_run).await?;
    let effect = status.effect.as_deref().unwrap_or_default();
    output::say(&if dry_run {
        format!("dry run, nothing was changed: {effect}")
    } else {
        effect.to_owned()
    });
    Ok(status)
}

/// The same after the user has confirmed it.
async fn confirmed(
    site: &Site<'_>,
    action: Action,
    peer: &[String],
    change: &ChangeArguments,
) -> Ended {
    if !change.dry_run && !change.yes {
        let effect = site.command(action, peer, true).await?.effect.unwrap_or_default();
        if let Decision::Stop(_) = confirm(&format!("mean that {effect}"), change)? {
            return Ok(None);
        }
    }
    told(site, action, peer, change.dry_run).await.map(Some)
}

async fn start(
    own: &Site<'_>,
    StartArguments { source, advertise, change }: &StartArguments,
) -> Ended {
    let status = told(own, Action::Start, &source.from, change.dry_run).await?;
    if change.dry_run {
        return Ok(Some(status));
    }
    // The primary is told first: a mirror that turns authentication on may no longer take these credentials.
    let (primary, urls) =
        (own.at(&status.peer)?, if advertise.is_empty() { own.urls() } else { advertise.clone() });
    if let Err(failure) = primary.command(Action::Pair, &urls, false).await {
        output::say(&format!(
            "warning: the primary does not know this mirror, so it will not fence itself after a promotion. Correct the cause, and repeat this command: {}",
            failure.into_message()
        ));
    }
    own.leaves(&["starting"]).await.map(Some)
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
    if to.is_empty() && other.is_some() && primary.status().await?.peer.is_empty() {
        to = own.urls();
    }
    let begun = confirmed(primary, Action::Switchover, &to, change).await?;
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
    output::say(&format!("{} is the primary now", ended.peer.join(", ")));
    own.status().await.map(Some)
}

/// Only the primary has to reach the target. If this look fails wrongly, the primary refuses to hand over to itself.
async fn is_primary_already(own: &Site<'_>, status: &Status, target: &Site<'_>) -> bool {
    let id =
        async |site: &Site<'_>| site.client.cluster().await.ok().map(|cluster| cluster.cluster_id);
    let serves =
        |theirs: Status| theirs.state == "serving" && theirs.generation == status.generation;
    target.status().await.is_ok_and(serves)
        && (status.role == "mirror" || id(own).await == id(target).await)
}

async fn promote(own: &Site<'_>, accepts_loss: bool, dry_run: bool) -> Ended {
    if !accepts_loss && !dry_run {
        let effect = own.command(Action::Promote, &[], true).await?.effect.unwrap_or_default();
        return Err(Failure::usage(format_args!(
            "nothing was changed. With --accept-loss, {effect}"
        )));
    }
    let status = told(own, Action::Promote, &[], dry_run).await?;
    Ok(Some(if dry_run { status } else { own.leaves(&["opening"]).await? }))
}

async fn rejoin(
    own: &Site<'_>,
    RejoinArguments { save_lost, source, change }: &RejoinArguments,
) -> Ended {
    let status = own.status().await?;
    if status.role == "mirror" {
        output::say("this cluster is a mirror already, and no file was written");
        return Ok(Some(status));
    }
    let file = lost::File::open(save_lost)?;
    let status = own.command(Action::Fence, &source.from, change.dry_run).await?;
    if change.dry_run {
        output::say(
            "dry run, nothing was changed: this cluster refuses writes, saves those that were lost, deletes its data, and copies the primary",
        );
        return Ok(Some(status));
    }
    let primary = own.at(&own.leaves(&["fencing"]).await?.peer)?;
    output::say(&file.save(own, &primary).await?);
    told(own, Action::Rejoin, &[], false).await.map(Some)
}
