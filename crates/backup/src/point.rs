//! Takes the cut of a restore point, and labels the point with the time of its data.

use ringfort_request::{ControlsRead, Cut, TakeCut};
use ringfort_types::Monotonic;

use crate::Error;
use crate::calls::Calls;
use crate::clock::LabelClock;
use crate::format::Manifest;

/// Takes a cut of all shards, and then reads users, roles and settings.
pub(crate) async fn take(calls: &Calls<'_>, clock: &mut LabelClock<'_>) -> Result<Manifest, Error> {
    let asked = calls.host.now();
    let manifest = labelled(clock, asked, calls.call(0, TakeCut {}).await?);
    Ok(Manifest { controls: calls.call(0, ControlsRead {}).await?, ..manifest })
}

/// Begins the manifest of a cut that was requested at `asked`, and has just arrived.
pub(crate) fn labelled(clock: &mut LabelClock<'_>, asked: Monotonic, cut: Cut) -> Manifest {
    // The time is rounded up, so the state is never later than the label.
    let now_ms = clock.compare(asked, cut.clocks) + 1;
    let as_of_ms = cut.as_of_unix_ms();
    Manifest {
        unix_ms: as_of_ms.map_or(now_ms, |as_of_ms| as_of_ms.min(now_ms)),
        taken_unix_ms: as_of_ms.map(|_| now_ms),
        cut: Cut { delay_ms: 0, ..cut },
        ..Manifest::default()
    }
}
