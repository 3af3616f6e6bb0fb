//! `SENTINEL` and `ROLE`. Every node acts as a Sentinel that names the node itself as the master, for as long as the node is ready. A client
//! that has all nodes as its Sentinels thus finds a working node.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_listener::clock;
use ringfort_redis::connection::error_of;
use ringfort_redis::pubsub::SWITCHES;
use ringfort_redis::{Error, Reply, Result};
use ringfort_request::{ReadyCheck, Refusal};

use super::arguments::{self, lower, unsupported};
use super::stranded;
use crate::services::handles::{HasMirror, HasRedis, Health, Members, NodeView, Workers};
use crate::services::redis::clients::Client;

const SUPPORTED: &str = "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, REPLICAS and SENTINELS";
/// How often a node looks for lost nodes.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn sentinel(
    shell: &(impl HasRedis + HasMirror + Health + Members),
    client: &Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    let (settings, local) = (&shell.redis().master, client.description.borrow().local_address);
    let own = async || is_ready(shell).await.then(|| settings.invite(clock::now(), local));
    let subcommand = lower(&arguments[0]);
    if let [_, name] = arguments {
        client.description.borrow_mut().master_name = Some(arguments::name("Master names", name)?);
    }
    match (
        subcommand.replace("primaries", "masters").replace("primary", "master").as_str(),
        &arguments[1..],
    ) {
        ("get-master-addr-by-name", [_]) => {
            Ok(own().await.map_or(Reply::NullArray, |(ip, port)| {
                Reply::Array(vec![Reply::bulk(ip), Reply::bulk(port.to_string())])
            }))
        }
        ("master", [name]) => match own().await {
            Some(address) => Ok(describe(shell, name.clone(), &address)),
            None => Err(Error::of("ERR No such master with that name")),
        },
        ("masters", []) => {
            let address = own().await;
            let one = |name: &String| Some(describe(shell, name.clone().into(), address.as_ref()?));
            Ok(Reply::Array(settings.names.iter().filter_map(one).collect()))
        }
        ("sentinels", [_]) => other_sentinels(shell).await.map_err(|why| error_of(&why).into()),
        // Clients read from their master if it has no replicas.
        ("replicas" | "slaves", [_]) => Ok(Reply::Array(Vec::new())),
        (
            "get-master-addr-by-name" | "master" | "masters" | "replicas" | "sentinels" | "slaves",
            _,
        ) => Err(Error::arity(&format!("sentinel|{subcommand}"))),
        _ => Err(unsupported("SENTINEL", &subcommand, SUPPORTED)),
    }
}

/// Some clients replace their configured Sentinels with this list.
async fn other_sentinels(shell: &(impl HasRedis + Members)) -> std::result::Result<Reply, Refusal> {
    let (map, conditions) = (shell.map(), shell.conditions().await?);
    let all = map.members().filter_map(|member| {
        let (ip, port) = shell.redis().sentinels.address_of(member.number, &member.info.peer)?;
        let id = member.info.name.id.as_str();
        let is_lost = conditions.iter().any(|of| of.node == id && of.state.is_silent());
        let flags = if is_lost { "s_down,sentinel,disconnected" } else { "sentinel" };
        let port = port.to_string();
        let fields = [
            ("name", id),
            ("ip", ip.as_str()),
            ("port", port.as_str()),
            ("runid", id),
            ("flags", flags),
        ];
        Some(Reply::Map(
            fields.map(|(it, is)| (Reply::bulk(it), Reply::bulk(is.to_owned()))).into(),
        ))
    });
    Ok(Reply::Array(all.collect()))
}

/// Announces this node as the new master whenever another node is lost. Some clients, such as Jedis, ask for the master only once, and
/// would otherwise stay with the lost node. Runs on the first worker, until the future is dropped.
pub(crate) async fn announce_losses(
    shell: Rc<impl HasRedis + HasMirror + Health + Members + Workers>,
) {
    let (mut lost, mut is_due, mut seeks_stranded) = (BTreeSet::new(), false, false);
    loop {
        tokio::time::sleep(LOOK_PAUSE).await;
        let Ok(conditions) = shell.conditions().await else { return };
        let silent = conditions.into_iter().filter(|of| of.state.is_silent());
        let before = std::mem::replace(&mut lost, silent.map(|of| of.node).collect());
        is_due = !lost.is_empty() && (is_due || !lost.is_subset(&before));
        if is_due && is_ready(&*shell).await {
            announce_everywhere(&*shell, None);
            (is_due, seeks_stranded) = (false, true);
        }
        seeks_stranded &= !lost.is_empty();
        if seeks_stranded && let Some(hosts) = stranded::find(&*shell, &lost).await {
            announce_everywhere(&*shell, Some(&Arc::new(hosts)));
            seeks_stranded = false;
        }
    }
}

fn announce_everywhere(shell: &(impl HasRedis + Workers), hosts: Option<&Arc<BTreeSet<String>>>) {
    for worker in 0..shell.workers() {
        let hosts = hosts.cloned();
        shell.send_call(worker, move |shell| announce(shell, hosts.as_deref()));
    }
}

/// Sends the announcement to a worker's subscribers of [`SWITCHES`]. No node knows the earlier master's address, and clients do not read it.
///
/// Without `hosts`, it goes to the connections that have asked for the master, as those of Jedis have. With the [`stranded`] hosts, it goes
/// to their other connections, such as those of ioredis.
fn announce(shell: &impl HasRedis, hosts: Option<&BTreeSet<String>>) {
    let (settings, mut subscribers) = (&shell.redis().master, shell.redis().broker.subscribers());
    for id in subscribers.of_channel(SWITCHES.as_bytes()) {
        let Some(client) = shell.clients().open.borrow().get(&id).cloned() else { continue };
        let own = client.description.borrow();
        let names = match (&own.master_name, hosts) {
            (Some(name), None) => std::slice::from_ref(name),
            (None, Some(hosts)) if hosts.contains(&stranded::host_of(&own)) => &settings.names[..],
            _ => continue,
        };
        let ((ip, port), mut messages) =
            (settings.invite(clock::now(), own.local_address), Vec::new());
        for name in names {
            let words =
                ["message".into(), SWITCHES.into(), format!("{name} 0.0.0.0 0 {ip} {port}")];
            Reply::Push(words.map(Reply::bulk).into()).encode(own.protocol, &mut messages);
        }
        subscribers.post_replies(id, messages, shell.budget());
    }
}

pub(super) fn role(shell: &impl HasMirror) -> Reply {
    Reply::Array(if shell.mirror().refuses_writes() {
        vec![
            Reply::bulk("slave"),
            Reply::bulk(""),
            Reply::Integer(0),
            Reply::bulk("connect"),
            Reply::Integer(-1),
        ]
    } else {
        vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())]
    })
}

/// A node without free space still counts, because clients must be able to remove data from a full cluster.
async fn is_ready(shell: &(impl HasMirror + Health)) -> bool {
    let is_met = |check: &ReadyCheck| {
        check.ok || [ReadyCheck::DISK, ReadyCheck::MEMORY].contains(&check.name)
    };
    shell.readiness().await.iter().all(is_met) && !shell.mirror().refuses_writes()
}

/// The fields of a master that clients read.
fn describe(shell: &impl NodeView, name: Bytes, (ip, port): &(String, u16)) -> Reply {
    let nodes = shell.map().members().count();
    let fields = [
        ("name", name),
        ("ip", ip.clone().into()),
        ("port", port.to_string().into()),
        ("runid", shell.info().node_id.to_string().into()),
        ("flags", "master".into()),
        ("role-reported", "master".into()),
        ("config-epoch", "0".into()),
        ("num-slaves", "0".into()),
        ("num-other-sentinels", nodes.saturating_sub(1).to_string().into()),
        ("quorum", (nodes / 2 + 1).to_string().into()),
    ];
    Reply::Map(fields.map(|(field, value)| (Reply::bulk(field), Reply::Bulk(value))).into())
}
