//! Whether a router can serve.

use ringfort_client::Health;
use ringfort_listener::clock;
use ringfort_request::ReadyCheck;

use crate::shared::Shared;

/// The checks of `/readyz`. Any worker may get the next connection, so the one that is worst off counts.
pub(crate) fn checks(shared: &Shared) -> Vec<ReadyCheck> {
    let health = shared.workers.iter().map(|worker| worker.gateway.health());
    let worst = health.min_by_key(Health::is_ready);
    let mut checks: Vec<_> =
        worst.iter().flat_map(|health| [nodes(health), routes(health)]).collect();
    let authenticator = &shared.accounts.authenticator;
    let problem = authenticator.distrust(clock::now());
    if problem.is_some() || authenticator.accounts().is_enabled {
        let detail = problem.unwrap_or("users and roles are up to date").to_owned();
        checks.push(ReadyCheck { name: "auth", ok: problem.is_none(), detail });
    }
    if shared.stop.borrow().is_some() {
        let detail = "the router is stopping: use another one".to_owned();
        checks.push(ReadyCheck { name: "stays", ok: false, detail });
    }
    checks
}

/// A sentence for each node that cannot be used because of TLS.
pub(crate) fn tls_problems(health: &Health) -> impl Iterator<Item = String> {
    health.nodes.iter().filter_map(|node| {
        let why = node.tls_error.as_ref()?;
        Some(format!("the router cannot use the node at {}: {why}", node.endpoint))
    })
}

fn nodes(health: &Health) -> ReadyCheck {
    let failing = health.nodes.iter().filter(|node| !node.is_healthy);
    let failing: Vec<_> = failing.map(|node| node.endpoint.to_string()).collect();
    let (healthy, all) = (health.nodes.len() - failing.len(), health.nodes.len());
    let mut detail = format!("{healthy} of {all} nodes answer");
    if !failing.is_empty() {
        detail += &format!("; not {}", failing.join(", "));
    }
    // One is enough: they mostly have the same cause, and the log has all.
    if let Some(problem) = tls_problems(health).next() {
        detail += &format!("; {problem}");
    }
    ReadyCheck { name: "nodes", ok: healthy > 0, detail }
}

fn routes(health: &Health) -> ReadyCheck {
    let mut detail = match health.epoch {
        Some(_) => {
            format!("{} of {} shards have a leader", health.shards_with_leader, health.shards)
        }
        None => "the router has no map of the cluster".to_owned(),
    };
    if let Some(error) = &health.map_error {
        detail += &format!("; the map cannot be read: {error}");
    }
    ReadyCheck { name: "routes", ok: health.is_ready(), detail }
}
