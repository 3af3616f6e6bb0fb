//! Takes the samples for the dashboard's charts.

use std::rc::Rc;

use ringfort_api::diagnostics::{SAMPLE_STEP, Sample};
use ringfort_listener::clock;
use ringfort_listener::metrics::process::resident_bytes;
use ringfort_listener::metrics::requests::RequestTotals;
use tokio::time::MissedTickBehavior;

use crate::services::handles::Workers;
use crate::shell::worker::host::Host;

/// Runs on the first worker's thread, until the server stops.
pub(crate) async fn take(host: Rc<Host>) {
    let mut ticks = tokio::time::interval(SAMPLE_STEP);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut before, mut then) = (RequestTotals::default(), clock::now());
    'samples: loop {
        ticks.tick().await;
        let mut totals = RequestTotals::default();
        for number in 0..host.shared.workers.len() {
            let of_worker = host.ask(number, |host| host.requests.borrow().totals());
            let Ok(of_worker) = of_worker.await else { continue 'samples };
            totals.add(&of_worker);
        }
        let (now, disk) = (clock::now(), host.shared.disk_space.figures());
        let sample = Sample {
            memory_bytes: resident_bytes(),
            disk_free_bytes: disk.free,
            ..totals.sample_since(&before, now.since(then).max(SAMPLE_STEP))
        };
        host.shared.info.diagnostics.add_sample(now, sample);
        (before, then) = (totals, now);
    }
}
