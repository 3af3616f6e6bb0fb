//! `ringfort cluster cordon` and `uncordon`.

use std::time::Duration;

use ringfort_client::Client;
use ringfort_status::cordon::{Progress, progress};
use ringfort_types::{NodeId, format_duration};
use tokio::time::MissedTickBehavior;

use super::change::print_outcome;
use crate::arguments::CordonArguments;
use crate::exit::{Exit, Failure};

const ASK_EVERY: Duration = Duration::from_millis(200);
/// How long the leaders may take to leave, unless `--timeout` is given.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Cordons a node and waits until its leaders have left, or ends its cordon. Both can be taken back, so nothing is asked.
pub(super) async fn set(arguments: &CordonArguments, is_cordoned: bool) -> Result<Exit, Failure> {
    let CordonArguments { node, change } = arguments;
    let client = change.connection.waiting_client()?;
    let call = async || client.set_cordon(node, is_cordoned, change.dry_run).await;
    let mut outcome = change.connection.call(&client, call).await?;
    if is_cordoned && !change.dry_run {
        let timeout = change.connection.given_timeout().unwrap_or(WAIT_MAX);
        await_hand_over(&client, node, timeout).await.map_err(Failure::not_done)?;
        outcome.detail = format!(
            "node {node} is cordoned and leads nothing; `ringfort cluster uncordon {node}` lets it lead again"
        );
    }
    print_outcome(change, &outcome)?;
    Ok(Exit::Done)
}

/// # Errors
/// Why the node may still lead.
async fn await_hand_over(client: &Client, node: &NodeId, timeout: Duration) -> Result<(), String> {
    let mut ticks = tokio::time::interval(ASK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = "no node has shown the cluster".to_owned();
    let follow = async {
        loop {
            ticks.tick().await;
            let report = client.report().await;
            last = match report.map(|(cluster, _)| progress(&cluster, node.as_str())) {
                Ok(Progress::Done) => return Ok(()),
                Ok(Progress::Blocked(why)) => {
                    return Err(format!(
                        "{why}. The node stays cordoned, and hands over as soon as another node can lead"
                    ));
                }
                Ok(Progress::Moving(what)) => format!(
                    "{what}. The node stays cordoned; `ringfort doctor` shows what is wrong with the other nodes"
                ),
                Ok(Progress::NotCordoned) => {
                    "the cordon was recorded, but has been ended since, or the answering node lags"
                        .into()
                }
                Err(error) => {
                    format!("the cordon is recorded, but the leaders are unknown: {error}")
                }
            };
        }
    };
    let result = tokio::time::timeout(timeout, follow).await;
    result.unwrap_or_else(|_| Err(format!("not done after {}: {last}", format_duration(timeout))))
}
