//! The part of a node in a recovery from a lost majority: the report of its disk, and the execution of the plan.

use std::error::Error;

use ringfort_cluster::control::{CatalogCopy, RecoveryId};
use ringfort_node::recovery::{Inspection, Report, build_stores, inspect, switch_log};
use ringfort_sim_disk::SimDisk;
use ringfort_types::Monotonic;

use super::{NodeOptions, Reopened, catalog_file};
use crate::cluster::disk_engines::EngineMaker;

impl NodeOptions {
    pub(super) fn recovery_id(&self) -> RecoveryId {
        self.recovery.as_ref().map_or_default(|plan| plan.record.id)
    }
}

/// Reads all replicas of a stopped node.
pub(in crate::cluster) fn report(
    disk: &mut SimDisk,
    options: &NodeOptions,
    engines: &EngineMaker,
) -> Result<Report, Box<dyn Error>> {
    let (formation, initial_groups) = (&options.formed.record, &*options.initial_groups);
    let cached = cached_catalog(disk, options);
    let log = ringfort_log::inspect(disk, &options.log)?;
    let inspection =
        Inspection { formation, initial_groups, engines: &engines.all(), seed: options.seed };
    let (copies, replicated_catalog) = inspect(disk, log, &inspection)?;
    Ok(Report {
        name: options.info.name.clone(),
        number: options.number,
        recovery: options.recovery_id(),
        had_authentication: false,
        cached_catalog: cached.unwrap_or_else(|_| CatalogCopy::initial(formation)),
        replicated_catalog,
        copies,
    })
}

/// Executes the plan in `options` on the disk of a stopped node.
pub(in crate::cluster) fn execute(
    disk: &mut SimDisk,
    options: &NodeOptions,
    now: Monotonic,
    mut engines: EngineMaker,
) -> Result<(), Box<dyn Error>> {
    let plan = options.recovery.as_deref().ok_or("there is no plan")?;
    let Reopened { mut log, mut parts, .. } =
        Reopened::read(disk, options, now, &mut engines).map_err(|stopped| stopped.0)?;
    let (of_node, initial) = ((plan, options.number), &options.initial_groups);
    let built = build_stores(disk, of_node, &mut parts, initial, &|| engines.make(), options.seed)?;
    Ok(switch_log(disk, &mut log, (plan, &built), &parts, &mut *engines.make(), now)?)
}

/// The copy of the catalog on the disk, or the catalog of the plan if that copy is lost or older than the recovery.
pub(super) fn cached_catalog(
    disk: &mut SimDisk,
    options: &NodeOptions,
) -> Result<CatalogCopy, String> {
    let cached = catalog_file::read(disk);
    let Some(plan) = &options.recovery else { return cached };
    let is_current = |copy: &CatalogCopy| copy.recoveries().any(|of| of.id == plan.record.id);
    Ok(cached.ok().filter(is_current).unwrap_or_else(|| plan.catalog.clone()))
}
