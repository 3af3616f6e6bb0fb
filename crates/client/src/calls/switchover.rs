//! Lets consumers and waiting locks outlast a switchover, during which both clusters answer `not_primary`.

use std::time::Duration;

use crate::client::Client;
use crate::error::Error;

/// How long a caller waits for one of its endpoints to become the primary.
const SWITCHOVER_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct SwitchoverWait {
    has_several_endpoints: bool,
    /// When a request was first refused, if no primary has answered since.
    refused_since: Option<Duration>,
}

impl SwitchoverWait {
    pub(super) fn new(client: &Client) -> Self {
        Self { has_several_endpoints: client.endpoints().count() > 1, refused_since: None }
    }

    /// Whether a switchover between the client's endpoints may be the cause of an error.
    pub(super) fn explains(&mut self, now: Duration, error: &Error) -> bool {
        error.is_not_primary()
            && self.has_several_endpoints
            && now < *self.refused_since.get_or_insert(now) + SWITCHOVER_TIME
    }

    pub(super) fn handle_primary(&mut self) {
        self.refused_since = None;
    }
}
