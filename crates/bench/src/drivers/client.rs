//! What every driver implements: a client of the servers under test, the response that the client expects, and its failures.

use ringfort_client::Endpoint;

use crate::record::ErrorCode;
use crate::workload::{KEY_BYTES, Kind, Operation, Values};

/// The servers under test, and how to be admitted by them.
#[derive(Clone, Debug)]
pub(crate) struct Servers {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) security: ringfort_client::Security,
}

/// Sends operations one after the other. Each waits for the response to the previous one.
pub(crate) trait Client {
    /// Prepares a connection, so that the next [`Client::exchange`] can start immediately.
    async fn prepare(&mut self) -> Result<(), Failure>;

    /// Sends one operation and waits for its response.
    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure>;
}

/// The response to an operation is missing or not as expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The code under which it is counted.
    pub(crate) code: ErrorCode,
    pub(crate) detail: String,
}

impl Failure {
    pub(crate) fn new(code: impl Into<ErrorCode>, detail: impl Into<String>) -> Self {
        Self { code: code.into(), detail: detail.into() }
    }
}

/// The driver lacks the operation. Arguments with such a run are refused before.
pub(super) fn unsupported() -> Failure {
    Failure::new("unsupported", "this target and protocol lack the workload")
}

/// The expected response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected<'a> {
    pub(crate) kind: Kind,
    pub(crate) key: &'a [u8; KEY_BYTES],
    pub(crate) values: &'a Values,
    pub(crate) allow_absent: bool,
}

impl Expected<'_> {
    /// Checks the value that a read returned.
    pub(crate) fn check_value(&self, value: Option<&[u8]>) -> Result<(), Failure> {
        let key = self.key.escape_ascii();
        match value {
            None if self.allow_absent => Ok(()),
            None => Err(Failure::new(
                "key_not_found",
                format!("key {key} does not exist; load the keys first with --load"),
            )),
            Some(value) if self.values.recognise(self.key, value) => Ok(()),
            Some(value) => Err(Failure::new(
                "value_mismatch",
                format!(
                    "key {key} has an unexpected value of {} bytes ({} bytes expected)",
                    value.len(),
                    self.values.value_bytes()
                ),
            )),
        }
    }
}
