//! The upgrade from an earlier release under load: it is held, taken back, and then finished.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Random, ServerOptions};

use crate::Violation;
use crate::caller::State;
use crate::operator::{self, eventually};
use crate::round::{check_history, prefix_of};
use crate::site::{ENTRIES, HISTORY, NODES, Site};
use crate::workloads::Workloads;

const HOLD: &str = "cluster.hold_upgrade";

/// Founds the site with the earlier executable. Returns the keys that it has after the upgrade.
pub(crate) fn run(site: &mut Site, old: &Path, new: &Path, seed: u64) -> Result<State> {
    let earlier =
        |_, options: ServerOptions| options.binary(old.to_owned()).unset(HOLD).unset(HISTORY.0);
    let held = |host, options: ServerOptions| {
        let options = options.binary(new.to_owned());
        if NODES.contains(&host) {
            options.set(HOLD, "true").set(HISTORY.0, HISTORY.1)
        } else {
            options
        }
    };
    ENTRIES.for_each(|host| site.hosts[host].set_options(|options| earlier(host, options)));
    operator::found(site)?;
    let prefix = prefix_of(0);
    let mut workloads = Workloads::start_plain(site, &prefix, Random::new(seed))?;
    let mut caller = workloads.caller(site, ENTRIES);
    for (step, goes_back) in [("held", false), ("back", true), ("again", false)] {
        println!("  upgrade: {step}");
        fill(site, step)?;
        workloads.await_writes()?;
        if goes_back { operator::roll(site, earlier) } else { operator::roll(site, held) }?;
        for host in ENTRIES {
            let running = std::fs::read_link(format!("/proc/{}/exe", site.hosts[host].id()?))?;
            let wanted = if goes_back { old } else { new }.canonicalize()?;
            ensure!(running == wanted, "{} runs", running.display());
        }
        ensure!(goes_back || !is_newest(site, 0)?, "the feature level is not held");
    }
    operator::insist(site, "cluster upgrade finish --yes")?;
    eventually("the newest feature level", || {
        NODES.into_iter().try_for_each(|node| {
            ensure!(is_newest(site, node)?, "node {node} has an earlier one");
            Ok(())
        })
    })?;
    workloads.await_writes()?;
    let mut history = workloads.stop().context(Violation)?.history;
    let (state, operations) = check_history(site, &mut caller, &prefix, &mut history)?;
    let is_filled =
        |(key, (value, _)): &(&String, &(String, u64))| key.strip_prefix(&prefix) == Some(value);
    let filled = state.iter().filter(is_filled).count();
    ensure!(filled == 3 * FILLED, "{filled} of the large values are left");
    println!("  upgrade: finished, {operations} checked operations");
    Ok(state)
}

fn is_newest(site: &Site, node: usize) -> Result<bool> {
    let upgrade = site.document(node, "/v1/cluster")?["upgrade"].take();
    let level =
        |name: &str| upgrade[name].as_u64().with_context(|| format!("no {name} in {upgrade}"));
    Ok(level("feature_level")? == level("newest_feature_level")?)
}

/// So many values of 100 kB are more than the buffers of `lsm` hold.
const FILLED: usize = 120;

/// Has the running version write tables that the next one has to read. Each value is named as its key.
fn fill(site: &Site, step: &str) -> Result<()> {
    let mut http = site.hosts[0].client();
    (0..FILLED).try_for_each(|number| {
        let name = format!("{step}.{number}.100000");
        eventually("a put", || {
            let answer =
                http.put(&(prefix_of(0) + &name), &ringfort_testkit::load::value_bytes(&name))?;
            ensure!(answer.status == 200, "{}", answer.text());
            Ok(())
        })
    })
}
