//! Begins and ends the lasting faults.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use ringfort_testkit::{Random, ShimFaults, Signal};
use rustix::process::{Pid, kill_process};

use super::delay;
use super::plan::{Fault, Kind};
use super::repeated::Repeated;
use crate::faults::{End, pick};
use crate::network::{self, Loss};
use crate::site::{NODES, Site};

/// A delay that outlasts every round.
const HUNG_US: u64 = 3_600_000_000;
/// How long a node with a slow processor runs between two pauses.
const TIME_SLICE: Duration = Duration::from_millis(30);

/// Begins a random fault of a node of the primary, or of one of its links. The campaign has a fault of its own for clocks.
pub(crate) fn begin_any(site: &Site, node: usize, random: &mut Random) -> Result<End> {
    let mut kinds = Kind::value_variants().to_vec();
    kinds.retain(|kind| !matches!(kind, Kind::ClockOffset | Kind::ClockStep));
    let peers = Vec::from_iter(NODES.filter(|peer| *peer != node));
    let (kind, peer) = pick(random, &kinds).zip(pick(random, &peers)).context("no choice")?;
    let fault = Fault::choose(kind, (node, peer), random);
    println!("    {fault}");
    begin(site, NODES, &fault)
}

/// Begins a fault in the cluster of these nodes.
pub(super) fn begin(site: &Site, nodes: Range<usize>, fault: &Fault) -> Result<End> {
    let (mut shim, delay_us) = (ShimFaults::default(), fault.severity.as_micros().try_into()?);
    match fault.kind {
        Kind::ResetLink
        | Kind::SilentLink
        | Kind::OneWayLink
        | Kind::SlowLink
        | Kind::SlowNetwork => {
            return disturb_links(nodes, fault);
        }
        Kind::SlowProcessor => return throttle(site, fault),
        Kind::HungReads => shim.read_delay_us = HUNG_US,
        Kind::HungSyncs => shim.sync_delay_us = HUNG_US,
        Kind::SlowReads => shim.read_delay_us = delay_us,
        Kind::SlowSyncs => shim.sync_delay_us = delay_us,
        Kind::ClockOffset | Kind::ClockStep => {
            let seconds = i64::try_from(fault.severity.as_secs())?;
            shim.wall_clock_ahead_s = if fault.is_behind { -seconds } else { seconds };
        }
    }
    let struck = if fault.kind == Kind::ClockStep { nodes } else { fault.node..fault.node + 1 };
    let inject = move |site: &Site, faults| {
        site.hosts[struck.clone()].iter().try_for_each(|node| node.shim()?.inject(faults))
    };
    inject(site, shim)?;
    Ok(Box::new(move |site| inject(site, ShimFaults::default())))
}

fn disturb_links(
    nodes: Range<usize>,
    &Fault { kind, node, peer, severity, .. }: &Fault,
) -> Result<End> {
    let pairs = match (kind, peer) {
        (Kind::ResetLink | Kind::SilentLink, Some(peer)) => vec![(node, peer), (peer, node)],
        (_, Some(peer)) => vec![(node, peer)],
        (_, None) => nodes.filter(|other| *other != node).map(|other| (node, other)).collect(),
    };
    let late_copies = (!severity.is_zero()).then(|| delay::start(&pairs, severity)).transpose()?;
    let loss = if kind == Kind::ResetLink { Loss::Reset } else { Loss::Percent(100) };
    let name = format!("lasting{node}");
    network::drop_packets(&name, &pairs, loss)?;
    Ok(Box::new(move |_| {
        network::mend(&name)?;
        Repeated::stop(Vec::from_iter(late_copies)).map(drop)
    }))
}

fn throttle(site: &Site, &Fault { node, severity, .. }: &Fault) -> Result<End> {
    let process = Pid::from_raw(site.hosts[node].id()?.try_into()?).context("no process")?;
    let pauses = Repeated::start((), TIME_SLICE, move |()| {
        kill_process(process, Signal::STOP)?;
        std::thread::sleep(severity);
        Ok(kill_process(process, Signal::CONT)?)
    });
    Ok(Box::new(|_| Repeated::stop(vec![pauses]).map(drop)))
}
