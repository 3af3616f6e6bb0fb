//! The part of a survivor's start that executes the plan in its data directory.

use std::collections::BTreeSet;
use std::path::Path;

use ringfort_cluster::control::{CATALOG_FILE, CatalogCopy, CreatedGroups, IdentityContent};
use ringfort_listener::clock;
use ringfort_node::WorkerPart;
use ringfort_node::host::FileLog;
use ringfort_node::recovery::{BuiltStores, Plan, RecoveryFile, build_stores, switch_log};
use ringfort_types::{GroupId, NodeNumber};

use super::files::{self, OUTDATED_MARKER, PLAN_FILE, STORES_FILE, about};
use super::rejoin::kept_directory;
use crate::shell::directory::{atomic_file, identity};
use crate::shell::start::bootstrap::Membership;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::engines::Engines;

/// What a start has opened before it executes a plan. It opens all of it again afterwards.
pub(crate) struct Opened {
    pub(crate) log: FileLog,
    pub(crate) parts: Vec<WorkerPart>,
    pub(crate) engines: Engines,
}

/// Executes the plan, and records that in the identity. After a crash it continues.
pub(crate) fn execute_plan(
    data_dir: &Path,
    disk: &mut FileDisk,
    membership: &mut Membership,
    Opened { mut log, mut parts, engines }: Opened,
    seed: u64,
) -> Result<(), String> {
    let plan = own_plan(data_dir, &membership.identity)?;
    let number = plan.record.id.number;
    tracing::warn!("executing recovery {number}");
    let (stores_path, for_engines) = (data_dir.join(STORES_FILE), disk.clone());
    let new_engine = || engines.engine(&for_engines);
    let built = files::read::<BuiltStores>(&stores_path)?;
    let built = match built.filter(|built| built.recovery == plan.record.id) {
        Some(built) => built,
        None => {
            let (of_node, initial) = ((&plan, membership.number), membership.initial_groups());
            let built = build_stores(disk, of_node, &mut parts, &initial, &new_engine, seed);
            let built = built.map_err(|error| {
                format!("{error}. {}", way_back(data_dir, &membership.identity))
            })?;
            files::write(&stores_path, &built.encode())?;
            built
        }
    };
    // A process that was killed may have left the name of the file in the page cache only.
    files::sync_directory(data_dir).map_err(about(data_dir))?;
    switch_log(disk, &mut log, (&plan, &built), &parts, &mut *new_engine(), clock::now())
        .map_err(|error| error.to_string())?;
    atomic_file::replace(disk, CATALOG_FILE, "catalog.bin.tmp", plan.catalog.encode())
        .map_err(|error| error.to_string())?;
    let marker = data_dir.join(OUTDATED_MARKER);
    files::remove(&marker).map_err(about(&marker))?;
    let identity = &mut membership.identity;
    (identity.is_plan_pending, identity.created_groups) = (false, CreatedGroups::All);
    identity::write(disk, identity).map_err(|error| error.to_string())?;
    files::remove(&stores_path).map_err(about(&stores_path))?;
    let (rebuilt, emptied) = (plan.record.rebuilt.len(), plan.record.emptied.len());
    let lost = plan.record.lost.iter().filter_map(|node| plan.catalog.node(*node));
    let lost: Vec<_> = lost.map(|(_, node)| node.info.name.id.as_str()).collect();
    tracing::warn!(
        lost = lost.join(","),
        "the cluster was recovered from a lost majority (recovery {number}): {rebuilt} shards may have lost their latest writes, {emptied} begin empty"
    );
    Ok(())
}

/// What to do about a plan that no start can execute.
pub(super) fn way_back(data_dir: &Path, identity: &IdentityContent) -> String {
    format!(
        "If a damaged file keeps the plan from being executed, start each survivor once, and stop all nodes. Then recover again from their directories from before the plan, here {}, and run the nodes on those",
        kept_directory(data_dir, identity.recovery).display()
    )
}

/// The plan of the recovery that a data directory has taken part in.
pub(super) fn own_plan(data_dir: &Path, identity: &IdentityContent) -> Result<Plan, String> {
    let path = data_dir.join(PLAN_FILE);
    let remedy = "copy it from the data directory of another survivor";
    let plan: Plan = files::require(&path).map_err(|error| format!("{error}; {remedy}"))?;
    match plan.record.id == identity.recovery {
        true => Ok(plan),
        false => Err(about(&path)(format!("it belongs to another recovery; {remedy}"))),
    }
}

/// The groups that continue from damaged tables of this node, as the operator has chosen in the latest recovery.
pub(crate) fn kept_with_damage(
    data_dir: &Path,
    identity: &IdentityContent,
    node: NodeNumber,
) -> BTreeSet<GroupId> {
    // Only survivors have a plan. If a pending one cannot be read, its execution says so.
    let Ok(plan) = own_plan(data_dir, identity) else { return BTreeSet::new() };
    let own = plan.damaged_sources().filter(|(_, copy)| copy.replica.node() == node);
    own.map(|(shard, _)| GroupId::of_shard(shard)).collect()
}

/// The cached copy of the catalog, or that of the plan if the cache is lost. Otherwise a survivor would begin with the catalog of the
/// formation, in which the lost nodes are members.
pub(crate) fn recovered_catalog(
    data_dir: &Path,
    identity: &IdentityContent,
    cached: Option<CatalogCopy>,
) -> Option<CatalogCopy> {
    let is_current = |copy: &CatalogCopy| copy.recoveries().any(|of| of.id == identity.recovery);
    if identity.recovery.number == 0 || cached.as_ref().is_some_and(is_current) {
        return cached;
    }
    // A node that joined later has no plan. It gets the catalog from others.
    own_plan(data_dir, identity).ok().map(|plan| plan.catalog).or(cached)
}
