//! Makes a power loss look like a reboot, and checks that the downtime counts for times to live.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::redis_caller::RedisCaller;
use crate::workloads::SHARED_DATABASE;
use crate::{Violation, network};

/// In the campaign's own `/run`.
const BOOT_ID: &str = "/run/boot_id";
const TTL: Duration = Duration::from_secs(600);
/// Half a second of an outage is not counted, and an expiry may be late by a second.
const LATE_MAX: Duration = Duration::from_millis(1_500);
/// The clock of a shard counts whole milliseconds.
const EARLY_MAX: Duration = Duration::from_millis(2);

/// Gives the campaign's own `/proc` a boot id that [`reboot`] can change.
pub(crate) fn prepare() -> Result<()> {
    reboot(0)?;
    network::run(&format!("mount --bind {BOOT_ID} /proc/sys/kernel/random/boot_id"))
}

/// Makes each node that starts from now on measure its downtime by the wall clock. `boot` must differ from all earlier values.
pub(crate) fn reboot(boot: u64) -> Result<()> {
    Ok(fs::write(BOOT_ID, format!("{boot:032x}\n"))?)
}

/// A key and a field whose times to live have begun in a healthy cluster, between these two moments.
pub(crate) struct Witness {
    redis: RedisCaller,
    sent: Instant,
    returned: Instant,
}

impl Witness {
    pub(crate) fn set() -> Result<Self> {
        let (mut redis, ttl) = (RedisCaller::new(SHARED_DATABASE, 0)?, TTL.as_secs());
        let commands =
            [format!("SET witness 1 EX {ttl}"), format!("HSETEX witnesses EX {ttl} FIELDS 1 f 1")];
        let sent = Instant::now();
        redis.insist(|redis| redis.block(&commands))?;
        Ok(Self { redis, sent, returned: Instant::now() })
    }

    /// Fails unless both have lost the time that has passed.
    pub(crate) fn check(mut self) -> Result<()> {
        let mut read = || {
            self.redis.insist(|redis| redis.block(&["PTTL witness", "HPTTL witnesses FIELDS 1 f"]))
        };
        // The first read waits for the cluster.
        read()?;
        let (least, words) = (self.returned.elapsed().saturating_sub(LATE_MAX), read()?);
        let possible = least..=self.sent.elapsed() + EARLY_MAX;
        let check = |left_ms: &String| {
            let used = TTL
                .saturating_sub(Duration::from_millis(left_ms.parse().context("a time to live")?));
            ensure!(
                possible.contains(&used),
                "an outage has taken {used:?} of a time to live, instead of {possible:?}"
            );
            Ok(())
        };
        words.iter().try_for_each(check).context(Violation)
    }
}
