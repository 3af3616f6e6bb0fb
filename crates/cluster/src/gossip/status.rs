//! The status of a node: what it says about itself, and when that is worth a rumor.

use std::time::Duration;

use bytes::Bytes;
use ringfort_proto::peer;
use ringfort_types::{BootId, Epoch, FeatureLevel, Monotonic};

use crate::control::{Addresses, ControlPlane, Gossip, SLOW_SYNC, get_tasks};
use crate::health::Health;

/// The maximum number of warnings that a node announces.
const WARNINGS_MAX: usize = 16;
/// The maximum length of a warning, in characters.
const WARNING_CHARS_MAX: usize = 600;
/// The maximum length of an announced version or engine, in characters.
const NAME_CHARS_MAX: usize = 64;
/// A process starts a rumor at most this often.
const RUMOR_PAUSE: Duration = Duration::from_millis(500);
/// Without news, a process renews its rumor after this time for each node of the cluster. All rumors together then have the same rate in
/// clusters of any size.
const RENEWAL_PER_NODE: Duration = Duration::from_millis(200);
/// The shortest interval at which a process renews its rumor. In small clusters, probes already renew the statuses.
const RENEWAL_MIN: Duration = Duration::from_secs(5);

/// What this process says about itself, besides what its control plane knows.
#[derive(Debug)]
pub(crate) struct OwnStatus {
    boot: BootId,
    version: &'static str,
    /// The storage engine of this node.
    pub(crate) engine: &'static str,
    /// Warnings that all nodes show, one line each.
    warnings: Vec<String>,
    /// The shards whose lagging replicas the warnings name. `None`: the host examines none.
    pub(crate) examined: Option<Bytes>,
    /// The latest rumor without its figures, its generation, and when it began.
    spread: Option<(peer::Gossip, u64, Monotonic)>,
    /// The epoch of the map, and since when it is unchanged.
    epoch: (Epoch, Monotonic),
}

impl OwnStatus {
    pub(crate) fn new(boot: BootId, version: &'static str) -> Self {
        let (warnings, spread, epoch) = Default::default();
        Self { boot, version, engine: "", warnings, examined: None, spread, epoch }
    }

    pub(crate) fn boot(&self) -> BootId {
        self.boot
    }

    pub(crate) fn set_warnings(&mut self, warnings: &[String]) {
        self.warnings = bounded(warnings);
    }

    /// The parts of the status that other nodes may pass on.
    pub(crate) fn encode(&self, control: &ControlPlane, health: Health) -> peer::Gossip {
        let own = control.addresses();
        let (level, withheld) = control.own_levels();
        peer::Gossip {
            epoch: control.catalog().epoch().0,
            boot_id: Bytes::copy_from_slice(&self.boot.0.to_be_bytes()),
            peer_address: own.map_or_default(|own| own.peer.clone()),
            client_address: own.map_or_default(|own| own.client.clone()),
            version: self.version.to_owned(),
            warnings: self.warnings.clone(),
            examined_shards: self.examined.clone(),
            feature_level: level.0.into(),
            withheld_level: withheld.map_or(0, |level| level.0.into()),
            is_lease_configured: control.is_lease_configured(),
            sync_us: u64::try_from(control.sync().as_micros()).unwrap_or(u64::MAX),
            engine: self.engine.to_owned(),
            health: Some(health.into()),
            ..peer::Gossip::default()
        }
    }

    /// The status, if it is time for a rumor: there are news, or the last one is old.
    pub(crate) fn poll_rumor(
        &mut self,
        now: Monotonic,
        generation: u64,
        control: &ControlPlane,
        health: Health,
    ) -> Option<peer::Gossip> {
        if self.epoch.0 != control.catalog().epoch() {
            self.epoch = (control.catalog().epoch(), now);
        }
        if self.spread.as_ref().is_some_and(|(.., at)| now.since(*at) < RUMOR_PAUSE) {
            return None;
        }
        let mut essence = self.encode(control, health.without_figures());
        essence.sync_us = (control.sync() >= SLOW_SYNC).into();
        if let Some((earlier, of, at)) = &self.spread {
            // While replicas move, the epoch changes all the time.
            if now.since(self.epoch.1) < RUMOR_PAUSE {
                essence.epoch = earlier.epoch;
            }
            let is_old = now.since(*at) >= renewal(control.map().members().count());
            if (earlier, *of) == (&essence, generation) && !is_old {
                return None;
            }
        }
        self.spread = Some((essence, generation, now));
        Some(self.encode(control, health))
    }
}

/// The interval at which each of so many nodes renews its rumor.
pub(super) fn renewal(nodes: usize) -> Duration {
    RENEWAL_MIN.max(RENEWAL_PER_NODE * u32::try_from(nodes).unwrap_or(u32::MAX))
}

/// Decodes a status. Returns `None` if it is malformed. People see the version and the warnings, so unprintable characters are removed.
pub(crate) fn decode_status(status: peer::Gossip) -> Option<Gossip> {
    let boot = <[u8; 16]>::try_from(&*status.boot_id).ok()?;
    let level = |level: u32| FeatureLevel(u8::try_from(level).unwrap_or(u8::MAX));
    Some(Gossip {
        epoch: Epoch(status.epoch),
        boot: BootId(u128::from_be_bytes(boot)),
        addresses: Addresses::parse(status.peer_address, status.client_address),
        version: printable(&status.version),
        warnings: bounded(&status.warnings),
        level: level(status.feature_level),
        withheld: (status.withheld_level > 0).then(|| level(status.withheld_level)),
        is_lease_configured: status.is_lease_configured,
        sync: Duration::from_micros(status.sync_us),
        tasks: status.leads_catalog.then(|| get_tasks(status.tasks)),
    })
}

/// A short name without spaces and unprintable characters.
pub(crate) fn printable(name: &str) -> String {
    name.chars().filter(char::is_ascii_graphic).take(NAME_CHARS_MAX).collect()
}

/// Limits the number and the length of warnings, and removes control characters.
fn bounded(warnings: &[String]) -> Vec<String> {
    let line = |line: &String| {
        line.chars().filter(|char| !char.is_control()).take(WARNING_CHARS_MAX).collect()
    };
    warnings.iter().take(WARNINGS_MAX).map(line).collect()
}
