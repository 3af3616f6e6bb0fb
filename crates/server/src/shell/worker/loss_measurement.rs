//! Warns when the kernel gives no counters, so that an unknown packet loss does not pass for none.

use std::io;
use std::sync::{Mutex, PoisonError};

/// A warning needs this many failed rounds in a row, because the reading of a connection that has just ended fails too.
const FAILURES_MIN: u8 = 10;

/// The number of rounds in a row in which no connection could be read, and the latest error.
#[derive(Debug, Default)]
pub(crate) struct LossMeasurement(Mutex<Option<(u8, io::Error)>>);

impl LossMeasurement {
    /// Says that the measurement keeps failing.
    pub(crate) fn warning(&self) -> Option<String> {
        let failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, error) = failures.as_ref().filter(|(rounds, _)| *rounds >= FAILURES_MIN)?;
        Some(format!(
            "packet loss cannot be measured ({error}): use Linux 5.4 or later with the module tcp_diag, and allow netlink sockets"
        ))
    }

    pub(super) fn handle_round(&self, result: io::Result<()>) {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rounds = failures.as_ref().map_or(0, |(rounds, _)| *rounds);
        *failures = result.err().map(|error| (rounds.saturating_add(1), error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_that_keeps_failing_is_a_warning() {
        let measurement = LossMeasurement::default();
        for _ in 0..FAILURES_MIN {
            assert_eq!(measurement.warning(), None);
            measurement.handle_round(Err(io::Error::other("forbidden")));
        }
        assert!(measurement.warning().unwrap().contains("cannot be measured (forbidden)"));
        measurement.handle_round(Ok(()));
        assert_eq!(measurement.warning(), None);
    }
}
