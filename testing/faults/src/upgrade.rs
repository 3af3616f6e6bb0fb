//! The upgrade from the last release under load: it is held, taken back, and then finished.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::Violation;
use crate::contents::listing;
use crate::operations::stop_for_restart;
use crate::operator::{self, eventually};
use crate::round::Campaign;
use crate::site::{ENTRIES, HOSTS, MIRROR, MIRROR_NODES, NODES, ROUTERS, Site};
use crate::workloads::{Workloads, redis};

const HOLD: &str = "cluster.hold_upgrade";
const FILLED_PREFIX: &str = "round/filled/";

/// Founds the site with the earlier executable, and upgrades it during a round. The continuous backup keeps that executable throughout.
pub(crate) fn run(site: &mut Site, campaign: &mut Campaign, old: &Path) -> Result<()> {
    let new = std::mem::replace(&mut site.executable, old.to_owned());
    HOSTS.for_each(|host| site.hosts[host].set_options(|options| options.binary(old.to_owned())));
    operator::found(site)?;
    redis::turn_on_events()?;
    site.awaits_upgrade = true;
    campaign.run(site, None, |site, workloads| {
        site.executable.clone_from(&new);
        upgrade(site, workloads, old, &new)
    })?;
    site.awaits_upgrade = false;
    let state = site.caller(ENTRIES).list(&listing(FILLED_PREFIX))?;
    let is_intact = |(key, (value, _)): &(&String, &(String, u64))| {
        key.strip_prefix(FILLED_PREFIX) == Some(value)
    };
    let filled = state.iter().filter(is_intact).count();
    if filled != 3 * FILLED {
        return Err(anyhow::anyhow!("{filled} of the large values are left").context(Violation));
    }
    println!("upgraded: {campaign}");
    operator::insist(site, &format!("kv del --yes --prefix {FILLED_PREFIX}"))
}

fn upgrade(site: &mut Site, workloads: &Workloads, old: &Path, new: &Path) -> Result<()> {
    // The new version may have the same level. The hold and the finish then change nothing.
    let held = level(site, NODES.start, "newest_feature_level")?;
    for (step, goes_back) in [("held", false), ("back", true), ("again", false)] {
        println!("  upgrade: {step}");
        fill(site, step)?;
        workloads.await_writes()?;
        // The mirror never runs an earlier version than its primary.
        let mut hosts = Vec::from_iter(MIRROR_NODES.chain(ENTRIES));
        if goes_back {
            hosts.reverse();
        }
        for host in hosts {
            stop_for_restart(site, host)?;
            site.hosts[host].restart_with(|options| {
                match (goes_back, ROUTERS.contains(&host)) {
                    (true, _) => options.binary(old.to_owned()).unset(HOLD),
                    (false, true) => options.binary(new.to_owned()),
                    (false, false) => options.binary(new.to_owned()).set(HOLD, "true"),
                }
            })?;
            let running = std::fs::read_link(format!("/proc/{}/exe", site.hosts[host].id()?))?;
            ensure!(
                running == if goes_back { old } else { new }.canonicalize()?,
                "{} runs",
                running.display()
            );
            operator::await_health(site)?;
        }
        operator::await_mirror(site, MIRROR_NODES)?;
        for node in [NODES.start, MIRROR] {
            ensure!(level(site, node, "feature_level")? <= held, "the feature level is not held");
        }
    }
    for nodes in [MIRROR_NODES, NODES] {
        eventually("the upgrade to finish", || {
            site.run(nodes.clone(), "cluster upgrade finish --yes")
        })?;
        eventually("the newest feature level", || {
            nodes.clone().try_for_each(|node| {
                ensure!(is_newest(site, node)?, "node {node} has an earlier one");
                Ok(())
            })
        })?;
        workloads.await_writes()?;
    }
    Ok(())
}

fn is_newest(site: &Site, node: usize) -> Result<bool> {
    Ok(level(site, node, "feature_level")? == level(site, node, "newest_feature_level")?)
}

fn level(site: &Site, node: usize, name: &str) -> Result<u64> {
    let upgrade = site.document(node, "/v1/cluster")?["upgrade"].take();
    upgrade[name].as_u64().with_context(|| format!("no {name} in {upgrade}"))
}

/// So many values of 100 kB are more than the buffers of `lsm` hold.
const FILLED: usize = 120;

/// Has the running version write tables that the next one has to read. Each value is named as its key.
fn fill(site: &Site, step: &str) -> Result<()> {
    let mut http = site.hosts[0].client();
    (0..FILLED).try_for_each(|number| {
        let name = format!("{step}.{number}.100000");
        eventually("a put", || {
            let answer = http.put(
                &format!("{FILLED_PREFIX}{name}"),
                &ringfort_testkit::load::value_bytes(&name),
            )?;
            ensure!(answer.status == 200, "{}", answer.text());
            Ok(())
        })
    })
}
