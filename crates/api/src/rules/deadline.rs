//! How long a request may take.

use std::time::Duration;

use ringfort_types::limits::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

/// The timeout of a request that names none.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_millis(TIMEOUT_MS_DEFAULT);
/// The longest time for which a backend works on a request.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_millis(TIMEOUT_MS_MAX);
