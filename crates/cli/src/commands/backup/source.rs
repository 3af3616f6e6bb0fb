//! The source of a restore: the one that the user has named, or the target of the cluster's scheduled backups.

use std::path::Path;

use ringfort_backup::{Place, Target};
use ringfort_client::Client;
use ringfort_status::backups::BackupsView;
use ringfort_status::diagnostics::DiagnosticsReport;
use ringfort_status::{ClusterReport, NodeState};
use ringfort_types::NodeId;

use super::reading::refuse_terminal;
use crate::arguments::backup::RestoreArguments;
use crate::exit::Failure;
use crate::output;

const ADVICE: &str = "Name the source of the restore: a file, a directory or s3://bucket/path";

pub(super) async fn open(arguments: &RestoreArguments) -> Result<(Place, Target), Failure> {
    let place = match &arguments.source {
        Some(place) => place.clone(),
        None => scheduled(arguments).await.map_err(|failure| failure.with_advice(ADVICE))?,
    };
    refuse_terminal(&place)?;
    let source = Target::open(&place, false, arguments.files.instance_role)?;
    let mut source = source.retrying_for(arguments.retries.retry_for);
    source.spool().await?;
    Ok((place, source))
}

async fn scheduled(arguments: &RestoreArguments) -> Result<Place, Failure> {
    let RestoreArguments { replace, at, point, resume, files, change, .. } = arguments;
    // A variable that is not set must not turn the restore of a chosen backup into that of the newest backup.
    if *replace && at.is_none() && point.is_none() && !resume {
        return Err(Failure::usage("without a source, --replace needs --at or --point"));
    }
    let (report, newest) = change.connection.ask(report_of_runner).await?;
    let setting = |name: &str| report.settings.get(name).and_then(|value| value.as_str());
    let node = output::escape(report.node.as_bytes());
    let target = setting("backup.target").ok_or_else(|| {
        let newest = newest.map_or_default(|it| format!(". {}", output::escape(it.as_bytes())));
        Failure::usage(format_args!("{node} has no backup.target{newest}"))
    })?;
    let place = Place::parse(Path::new(target)).map_err(Failure::usage)?;
    let target = output::escape(target.as_bytes());
    if matches!(&place, Place::Local(path) if !path.is_dir()) {
        return Err(Failure::usage(format_args!(
            "the scheduled backups are in {target} on node {node}, and this machine has no such directory. Run the command on that node"
        )));
    }
    output::say(&format!("using the scheduled backups of node {node} in {target}"));
    if let Some(key_file) = setting("backup.key_file").filter(|_| files.key_files.is_empty()) {
        let key_file = output::escape(key_file.as_bytes());
        output::say(&format!(
            "node {node} encrypts its backups with the file {key_file}, which --key-file needs"
        ));
    }
    Ok(place)
}

/// The settings of the node that has the newest scheduled backup. Any node serves if that node is unknown, down or removed. Also returns a
/// sentence that says where that backup is.
async fn report_of_runner(
    client: &Client,
) -> Result<(DiagnosticsReport, Option<String>), ringfort_client::Error> {
    let record: BackupsView = client.document("/v1/backup/schedule").await?;
    let newest = record.last_scheduled.as_ref().and_then(|last| {
        let location = last.backup.location.as_ref()?;
        Some(format!("Node {} has stored the newest scheduled backup as {location}", last.node))
    });
    let node = record.last_scheduled.map(|it| it.node).or(record.run.map(|it| it.node));
    if let Some(node) = node.and_then(|node| NodeId::parse(&node).ok()) {
        match client.document(&format!("/v1/diagnostics?node={node}")).await {
            Ok(report) => return Ok((report, newest)),
            Err(_) if is_removed(client, &node).await => {}
            Err(error) => output::say(&format!(
                "warning: node {node} has made the newest scheduled backup, and does not answer: {error}"
            )),
        }
    }
    Ok((client.document("/v1/diagnostics").await?, newest))
}

/// A node counts as a member if the cluster does not answer.
async fn is_removed(client: &Client, id: &NodeId) -> bool {
    client.report().await.is_ok_and(|(cluster, _): (ClusterReport, _)| {
        cluster.nodes.iter().all(|node| node.id != id.as_str() || node.state == NodeState::Left)
    })
}
