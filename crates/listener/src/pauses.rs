//! Notices that the process did not run, and says so in the log. A pause explains elections and timeouts that have no other cause.

use std::time::Duration;

use ringfort_types::format_duration;
use tokio::time::MissedTickBehavior;

use crate::clock;

const INTERVAL: Duration = Duration::from_millis(250);
/// A shorter pause costs no leadership with the default election timeout.
const PAUSE_MIN: Duration = Duration::from_millis(750);

/// Watches the calling thread until the future is dropped.
pub async fn watch() {
    let (mut ticks, mut last) = (tokio::time::interval(INTERVAL), clock::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let now = clock::now();
        let pause = now.since(std::mem::replace(&mut last, now)).saturating_sub(INTERVAL);
        if pause >= PAUSE_MIN {
            let duration_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            let time = format_duration(Duration::from_millis(duration_ms));
            tracing::warn!(
                event = "process_paused",
                duration_ms,
                "the process was paused for {time} or more: look for swapping, a limit of its processor time, or a machine that was frozen"
            );
        }
    }
}
