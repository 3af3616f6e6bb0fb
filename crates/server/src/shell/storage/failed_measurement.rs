//! Remembers why a regular measurement fails, for the log and for the warnings of the node.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The state of one kind of measurement.
#[derive(Debug)]
pub(crate) struct FailedMeasurement {
    /// What is measured, as the subject of a sentence.
    what: &'static str,
    /// Present while the latest measurement has failed.
    warning: Mutex<Option<String>>,
}

impl FailedMeasurement {
    pub(crate) fn of(what: &'static str) -> Self {
        Self { what, warning: Mutex::default() }
    }

    /// Takes the result of a measurement, and returns its value. Logs when failures begin and end.
    pub(crate) fn note<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        let what = self.what;
        let warning = result.as_ref().err().map(|error| {
            format!("{what} cannot be measured ({error}): remove the cause, and the node continues by itself")
        });
        let before = std::mem::replace(&mut *self.lock(), warning.clone());
        match (before, warning) {
            (None, Some(warning)) => tracing::warn!("{warning}"),
            (Some(_), None) => tracing::info!("{what} can be measured again"),
            _ => {}
        }
        result.ok()
    }

    /// The failure and its remedy. `None`: the latest measurement has succeeded.
    pub(crate) fn warning(&self) -> Option<String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        // Changed by single assignments: valid even after a panic.
        self.warning.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
