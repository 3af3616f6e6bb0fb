//! The checks of `/readyz` on a node that has a cluster.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_cluster::Contact;
use ringfort_listener::clock;
use ringfort_node::{PeerReports, Reach, Routes, ShardSummary, WorkerView};
use ringfort_request::{ReadyCheck, Refusal};
use ringfort_types::{GroupId, Monotonic, NodeNumber};

use crate::services::handles::Workers;
use crate::shell::cluster::removed;
use crate::shell::worker::host::Host;

/// Whether the node should get clients.
pub(crate) async fn all(host: &Host) -> Vec<ReadyCheck> {
    let mut checks = checks(host).await;
    if checks.iter().all(|check| check.ok) {
        checks.extend(crate::services::mirror::awaits_role(host).await);
    }
    if host.is_stopping.get() {
        let detail = "the node is stopping: use another one".to_owned();
        checks.push(ReadyCheck { name: "stays", ok: false, detail });
    }
    checks
}

/// Whether the node can serve. [`Routes`] has the rules about shards.
pub(crate) async fn checks(host: &Host) -> Vec<ReadyCheck> {
    ask_workers(host).await.unwrap_or_else(|refusal| {
        vec![ReadyCheck { name: "workers", ok: false, detail: refusal.detail.into() }]
    })
}

async fn ask_workers(host: &Host) -> Result<Vec<ReadyCheck>, Refusal> {
    let (now, shared, map) = (clock::now(), &host.shared, host.shared.map());
    let contacts = host.ask(0, move |host| contacts(host, now)).await?;
    let mut routes = Routes {
        now,
        started: shared.started,
        me: shared.info.number,
        map: &map,
        contacts,
        open: BTreeSet::new(),
        reach: Reach { whole: Some(now), ..Reach::default() },
        closed: 0,
        leads: Vec::new(),
    };
    let mut is_replayed = true;
    for number in 0..shared.workers.len() {
        let contacts = routes.contacts.clone();
        let look = move |worker: WorkerView<'_>| {
            let reach = worker.reach(|node| contacts.get(&node) == Some(&Contact::Direct));
            (worker.is_replayed(now), reach, worker.shards(), worker.leaders(now))
        };
        let (replayed, reach, held, leads) = host.on_worker(number, look).await?;
        is_replayed &= replayed;
        routes.reach.led += reach.led;
        routes.reach.missed += reach.missed;
        routes.reach.lost += reach.lost;
        routes.reach.whole = routes.reach.whole.min(reach.whole);
        routes.closed += held.iter().filter(|held| held.closed.is_some()).count();
        routes.open.extend(held.iter().filter(|held| held.closed.is_none()).map(|held| held.shard));
        routes.leads.extend(leads);
    }
    let detail =
        if is_replayed { "the log is replayed" } else { "shards are still being replayed" };
    let mut checks = vec![ReadyCheck { name: "replayed", ok: is_replayed, detail: detail.into() }];
    if let Some(removed) = removed::check(shared) {
        // The other checks would advise to start nodes.
        checks.push(removed);
        return Ok(checks);
    }
    let detail = match map.members().count() {
        1 => "a cluster of one node".to_owned(),
        nodes => format!("a cluster of {nodes} nodes"),
    };
    let joined = ReadyCheck { name: "joined", ok: true, detail };
    let routed = routes.check();
    let mut auth = shared.accounts.check(now);
    // Without valid users `cluster status` is refused, so only these checks can name the missing nodes.
    if let Some(auth) = auth.as_mut().filter(|auth| !auth.ok && routed.ok) {
        auth.detail += &routes.missing_of_catalog();
    }
    // The space of a data directory that is gone is no news.
    let disk = shared.files.check().unwrap_or_else(|| shared.disk_space.check());
    checks.extend([joined, routed, disk, shared.memory.check()]);
    checks.extend(auth);
    Ok(checks)
}

/// Whether the node's own replicas are up to date.
pub(crate) async fn caught_up(host: &Host) -> ReadyCheck {
    let peer_reports = host.ask(0, peer_reports).await.unwrap_or(PeerReports::Unknown);
    let (shared, map) = (&host.shared, host.shared.map());
    shared.catch_up().check(shared.info.number, &map, peer_reports)
}

/// Notes how far the replicas of this thread's worker are, for [`caught_up`].
pub(crate) fn look_at_replicas(host: &Host, shards: &[ShardSummary]) {
    let catalog = host.with_worker(|worker| worker.group_status(GroupId::CATALOG));
    let open = shards
        .iter()
        .filter_map(|held| Some((GroupId::of_shard(held.shard), &held.status.as_ref()?.raft)));
    let groups = open.chain(catalog.iter().map(|status| (GroupId::CATALOG, status)));
    host.shared.catch_up().handle_groups(host.number, groups);
    if let Some(member) = host.driver().member() {
        host.shared.catch_up().handle_member(member);
    }
    if host.number == 0 {
        peer_reports(host);
    }
}

/// Notes what the connected nodes say about this one, and returns that. Runs on the first worker's thread.
fn peer_reports(host: &Host) -> PeerReports {
    let is_up = |node| host.peers.is_up(node) == Some(true);
    host.with_driver(|driver| match driver.member() {
        Some(member) => host.shared.catch_up().handle_reports(clock::now(), member, is_up),
        None => PeerReports::Unknown,
    })
}

/// How this node reaches each of the others. Runs on the first worker's thread.
pub(crate) fn contacts(host: &Host, now: Monotonic) -> BTreeMap<NodeNumber, Contact> {
    let contact = |node| {
        let link = host.peers.is_up(node);
        host.with_driver(|driver| Some((node, driver.member()?.contact(now, node, link))))
    };
    host.peers.directory().peers.keys().copied().filter_map(contact).collect()
}
