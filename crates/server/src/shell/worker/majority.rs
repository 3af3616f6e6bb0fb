//! Says in the log when this node loses its majority, and when it has it again.

use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::Contact;
use ringfort_listener::clock;
use ringfort_node::host::ShardPlacement;
use ringfort_types::join_names;
use tokio::time::MissedTickBehavior;

use crate::shell::worker::host::Host;
use crate::shell::worker::readiness;

const INTERVAL: Duration = Duration::from_millis(500);
/// A majority counts as lost after this many looks in a row. Contacts look lost for a moment after a pause of this process.
const LOOKS: u32 = 3;
/// The same before the node has ever had a majority: the nodes of a cluster do not start at the same moment.
const LOOKS_AT_START: u32 = 20;

/// Runs on the first worker's thread, until it is dropped.
pub(crate) async fn watch(host: Rc<Host>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut looks, mut needed, mut since) = (0, LOOKS_AT_START, clock::now());
    while !host.is_stopping.get() && host.shared.map().member(host.shared.info.number).is_some() {
        if let Some(loss) = loss(&host) {
            looks = u32::saturating_add(looks, 1);
            if looks == needed {
                tracing::error!(event = "majority_lost", "{loss}");
            }
        } else {
            if looks >= needed {
                let duration_ms =
                    u64::try_from(clock::now().since(since).as_millis()).unwrap_or(u64::MAX);
                tracing::info!(event = "majority_back", duration_ms, "the majority is back");
            }
            (looks, needed, since) = (0, LOOKS, clock::now());
        }
        ticks.tick().await;
    }
}

/// What lacks a majority of nodes that this one reaches, if anything does.
fn loss(host: &Host) -> Option<String> {
    let (map, me) = (host.shared.map(), host.shared.info.number);
    let contacts = readiness::contacts(host, clock::now());
    let is_up = |node| node == me || contacts.get(&node) == Some(&Contact::Direct);
    let away = map.members().filter(|member| !is_up(member.number));
    let away: Vec<_> = away.map(|member| member.info.name.id.as_str()).collect();
    let lacks = |group: &&ShardPlacement| {
        let up = group.voters().filter(|voter| !voter.quarantined && is_up(voter.id.node()));
        up.count() * 2 <= group.voters().count()
    };
    let what = match (lacks(&map.catalog()), map.shards().iter().filter(lacks).count()) {
        (false, 0) => return None,
        (true, 0) => "the catalog".to_owned(),
        (false, shards) => format!("{shards} of {} shards", map.shards().len()),
        (true, shards) => format!("the catalog and {shards} of {} shards", map.shards().len()),
    };
    let remedy = contacts.values().find_map(|contact| match contact {
        Contact::Blocked(obstacle) => Some(obstacle.remedy()),
        _ => None,
    });
    let cause = match away.is_empty() {
        true => {
            "replicas are damaged, or their nodes were removed; `ringfort cluster status` has more"
                .to_owned()
        }
        false => format!(
            "this node does not reach {}; {}",
            join_names(&away, "and"),
            remedy.unwrap_or("start them, or repair the network")
        ),
    };
    Some(format!("the majority is lost for {what}: {cause}"))
}
