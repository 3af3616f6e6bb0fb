//! `ringfort cluster recover`: makes or reads a plan, and stores it in the surviving data directories.
//!
//! A directory takes a plan in one atomic step, and keeps it. If the command is interrupted, the next run finds the plan in a directory
//! that has taken it, and gives it to the others.

use std::path::{Path, PathBuf};

use ringfort_cluster::control::Addresses;
use ringfort_listener::random;
use ringfort_node::recovery::{CopyHealth, Plan, PlanError, RecoveryFile, Report, make_plan};
use ringfort_types::{NodeId, join_names};

use super::execute::own_plan;
use super::files::{self, RecoverError, about};
use super::probe::{Presence, probe_all};
use super::summary::{RecoverySummary, ids};
use super::survivor::Survivor;
use crate::shell::directory::data_dir::MIRROR_MARKER;
use crate::shell::directory::lineage_files::unix_ms;

/// What a recovery starts from.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryInput<'a> {
    /// The data directories of survivors on this machine. At least one.
    pub data_dirs: &'a [PathBuf],
    /// The reports of all other survivors.
    pub reports: &'a [PathBuf],
    /// A plan that was made on another machine.
    pub plan: Option<&'a Path>,
    /// What becomes of a shard whose best copy has a damaged store. `None`: no plan is made.
    pub if_damaged: Option<IfDamaged>,
}

/// What becomes of a shard whose best copy has a damaged store. A recovery cannot repair that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfDamaged {
    /// It continues with the damage, and closes when that is read.
    Keep,
    /// It begins empty.
    Empty,
}

/// A recovery that is ready to be executed. It keeps the directories locked.
pub struct Recovery {
    survivors: Vec<Survivor>,
    plan: Plan,
    /// Lost nodes that may be paused.
    silent: Vec<NodeId>,
}

/// Writes the report of a data directory to a file. With `dry_run` it only reads the directory. Returns the directory's node.
///
/// # Errors
/// The directory cannot be used, or the file cannot be written.
pub fn write_report(data_dir: &Path, file: &Path, dry_run: bool) -> Result<NodeId, RecoverError> {
    // Any other file with content is left alone.
    if !file.metadata().is_ok_and(|found| found.is_file() && found.len() == 0) {
        files::read::<Report>(file).map_err(|error| {
            RecoverError::Input(format!("{error}; choose another file for the report"))
        })?;
    }
    let report = Survivor::open(data_dir)?.report()?;
    if !dry_run {
        files::write(file, &report.encode()).map_err(RecoverError::Incomplete)?;
    }
    Ok(report.name.id)
}

impl Recovery {
    /// Reads the directories, and finds the plan. Changes nothing.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn prepare(input: &RecoveryInput<'_>) -> Result<Self, RecoverError> {
        let reports = input.reports.iter().map(|path| files::require::<Report>(path));
        let mut reports = reports.collect::<Result<Vec<_>, _>>().map_err(RecoverError::Input)?;
        let given = input.plan.map(files::require).transpose().map_err(RecoverError::Input)?;
        let mut survivors = open_all(input.data_dirs)?;
        let begun = match given {
            Some(plan) => Some(plan),
            None => begun_plan(&survivors, &reports)?,
        };
        let plan = if let Some(plan) = begun {
            for survivor in survivors.iter_mut().filter(|survivor| !survivor.has(&plan)) {
                check_belongs(survivor, &plan)?;
                let checked = plan.check(&survivor.report()?);
                checked.map_err(about(&survivor.path)).map_err(RecoverError::Refused)?;
            }
            plan
        } else {
            for survivor in &mut survivors {
                reports.push(survivor.report()?);
            }
            let plan = plan_with_damage(reports, input.if_damaged)?;
            check_role(&plan, &survivors)?;
            plan
        };
        let mut recovery = Self { survivors, plan, silent: Vec::new() };
        recovery.check_lost_nodes()?;
        Ok(recovery)
    }

    /// What the recovery does.
    #[must_use]
    pub fn summary(&self) -> RecoverySummary {
        let mut elsewhere = ids(&self.plan.catalog, &self.plan.record.survivors);
        elsewhere.retain(|id| self.survivors.iter().all(|here| here.identity.name.id != *id));
        RecoverySummary::of(&self.plan, self.silent.clone(), elsewhere)
    }

    /// Whether all directories have the plan already.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.survivors.iter().all(|survivor| survivor.has(&self.plan))
    }

    /// Refuses while a lost node answers.
    ///
    /// # Errors
    /// One does.
    pub fn check_lost_nodes(&mut self) -> Result<(), RecoverError> {
        if self.is_done() {
            return Ok(());
        }
        let lost = self.plan.record.lost.iter().filter_map(|node| self.plan.catalog.node(*node));
        let lost: Vec<(NodeId, Addresses)> =
            lost.map(|(_, node)| (node.info.name.id.clone(), node.info.addresses())).collect();
        let found = probe_all(&self.plan, &lost).map_err(|error| {
            RecoverError::Refused(format!("the lost nodes cannot be contacted: {error}"))
        })?;
        let with = |wanted| {
            lost.iter().zip(&found).filter(move |(_, is)| **is == wanted).map(|(node, _)| node)
        };
        self.silent = with(Presence::Silent).map(|(id, _)| id.clone()).collect();
        let answering = with(Presence::Answers).map(|(id, at)| format!("{id} ({})", at.peer));
        let answering: Vec<_> = answering.collect();
        if answering.is_empty() {
            return Ok(());
        }
        Err(RecoverError::Refused(format!(
            "a node answers at the address of {}, which would count as lost. If it has its data, stop it and give its directory or report too. Otherwise stop it: lost nodes must stay off",
            join_names(&answering.iter().map(String::as_str).collect::<Vec<_>>(), "and")
        )))
    }

    /// Stores the plan in all directories. Their nodes execute it at their next start.
    ///
    /// # Errors
    /// [`RecoverError::Incomplete`].
    pub fn execute(mut self) -> Result<(), RecoverError> {
        let mut survivors = self.survivors.iter_mut();
        survivors.try_for_each(|of| of.take(&self.plan)).map_err(RecoverError::Incomplete)
    }
}

fn open_all(paths: &[PathBuf]) -> Result<Vec<Survivor>, RecoverError> {
    let mut survivors: Vec<Survivor> = Vec::new();
    let twice = |path: &Path, earlier: &Survivor| {
        let (id, earlier) = (&earlier.identity.name.id, earlier.path.display());
        RecoverError::Input(about(path)(format!("node {id} is given twice, also as {earlier}")))
    };
    for path in paths {
        // Before the lock, which this process would hold itself.
        let real = path.canonicalize().ok();
        if let Some(same) = survivors.iter().find(|of| of.path.canonicalize().ok() == real) {
            return Err(twice(path, same));
        }
        let new = Survivor::open(path)?;
        if let Some(same) = survivors.iter().find(|of| of.identity.name == new.identity.name) {
            return Err(twice(path, same));
        }
        survivors.push(new);
    }
    Ok(survivors)
}

/// The plan of an earlier run, if its node has not started since, or if another given node lacks it.
fn begun_plan(survivors: &[Survivor], reports: &[Report]) -> Result<Option<Plan>, RecoverError> {
    let number = |survivor: &Survivor| survivor.identity.recovery.number;
    let Some(newest) = survivors.iter().max_by_key(|of| (number(of), of.identity.is_plan_pending))
    else {
        return Ok(None);
    };
    let reported = reports.iter().map(|report| report.recovery.number);
    let is_ahead = survivors.iter().map(number).chain(reported).any(|of| of < number(newest));
    if !is_ahead && !newest.identity.is_plan_pending {
        return Ok(None);
    }
    let plan = own_plan(&newest.path, &newest.identity).map_err(|error| {
        RecoverError::Refused(format!(
            "node {} has taken part in recovery {}, and its plan is needed for the others: {error}. Or leave them out",
            newest.identity.name.id,
            number(newest)
        ))
    })?;
    for report in reports.iter().filter(|report| report.recovery != plan.record.id) {
        let of_cluster = plan.check_cluster(&report.name.id, report.cached_catalog.cluster_id());
        of_cluster.map_err(RecoverError::Input)?;
        plan.check(report).map_err(RecoverError::Refused)?;
    }
    Ok(Some(plan))
}

/// Refuses a directory of another cluster, and one that has taken another plan with the same number: then the command was run for each
/// survivor alone.
fn check_belongs(survivor: &Survivor, plan: &Plan) -> Result<(), RecoverError> {
    let (id, number) = (&survivor.identity.name.id, plan.record.id.number);
    let of_cluster = plan.check_cluster(id, survivor.formation.cluster_id);
    of_cluster.map_err(about(&survivor.path)).map_err(RecoverError::Input)?;
    if survivor.identity.recovery.number != number {
        return Ok(());
    }
    Err(RecoverError::Input(about(&survivor.path)(format!(
        "node {id} has taken part in a separate recovery with the number {number}, and the two cannot be merged: start the nodes of only one of them"
    ))))
}

/// Makes a plan. It continues a shard from a damaged store only if the operator has chosen that.
fn plan_with_damage(
    mut reports: Vec<Report>,
    choice: Option<IfDamaged>,
) -> Result<Plan, RecoverError> {
    let plan = new_plan(&reports)?;
    let damaged: Vec<_> = plan.damaged_sources().collect();
    let Some((first, copy)) = damaged.first() else { return Ok(plan) };
    match choice {
        Some(IfDamaged::Keep) => Ok(plan),
        Some(IfDamaged::Empty) => {
            for (group, copy) in reports.iter_mut().flat_map(|report| &mut report.copies) {
                if copy.health == CopyHealth::StoreDamaged
                    && damaged.iter().any(|(of, _)| group.shard() == Some(*of))
                {
                    copy.health = CopyHealth::Unusable;
                }
            }
            new_plan(&reports)
        }
        None => {
            let shards: Vec<_> = damaged.iter().map(|(shard, _)| shard.0.to_string()).collect();
            Err(RecoverError::Refused(format!(
                "no survivor has an undamaged store of shard {}, and a recovery cannot repair one (shard {}: {}). Put back the original files from a copy. Or give `--if-damaged keep`: such a shard serves until the damage is read, and gets no other replicas. Or give `--if-damaged empty`: it begins without keys",
                join_names(&shards.iter().map(String::as_str).collect::<Vec<_>>(), "or"),
                first.0,
                copy.damage.escape_debug()
            )))
        }
    }
}

fn new_plan(reports: &[Report]) -> Result<Plan, RecoverError> {
    let random = random::u64()
        .map_err(|error| RecoverError::Refused(format!("there are no random bytes: {error}")))?;
    // With a clock before 1970, versions still rise above all that the survivors know.
    make_plan(reports, unix_ms(), random).map_err(|error| match error {
        PlanError::NoSurvivor
        | PlanError::OtherCluster(..)
        | PlanError::Twice(_)
        | PlanError::OtherRecovery(..)
        | PlanError::NoMember(_) => RecoverError::Input(error.to_string()),
        _ => RecoverError::Refused(error.to_string()),
    })
}

/// Refuses to recover a mirror of which nothing is left. The plan learns the role from the shards, and the survivors may have none.
fn check_role(plan: &Plan, survivors: &[Survivor]) -> Result<(), RecoverError> {
    if plan.role.as_ref().is_none_or(ringfort_mirror::RecoveredRole::is_unknown)
        && survivors.iter().any(|survivor| survivor.path.join(MIRROR_MARKER).exists())
    {
        return Err(RecoverError::Refused(
            "this cluster is a mirror or a former primary, and no survivor has a shard that knows that. Create a new cluster, and run `ringfort mirror start` there".into(),
        ));
    }
    Ok(())
}
