//! The retry budget. It limits retries to a fraction of the requests, so that clients do not overload a service that is
//! already in trouble.

use ringfort_types::Monotonic;

/// Limits of the retries that cost a server work.
#[derive(Clone, Copy, Debug)]
pub struct BudgetConfig {
    /// Retries per hundred requests. Default: 20.
    pub percent: u32,
    /// The maximum number of retries that can accumulate, and the number available at the start. Default: 100. A caller with
    /// many concurrent requests should choose about their number, because all of them may fail together.
    pub burst: u32,
    /// Retries per second that are always available. Default: 10.
    pub floor_per_second: u32,
}

impl Default for BudgetConfig {
    fn default() -> Self {
        Self { percent: 20, burst: 100, floor_per_second: 10 }
    }
}

/// A token bucket of retries.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    config: BudgetConfig,
    /// Available retries, in hundredths.
    available: u64,
    /// The time up to which `floor_per_second` has been added.
    refilled_at: Monotonic,
}

impl RetryBudget {
    /// Creates a full budget.
    #[must_use]
    pub fn new(now: Monotonic, config: BudgetConfig) -> Self {
        Self { config, available: u64::from(config.burst) * 100, refilled_at: now }
    }

    /// Adds the share of a new request.
    pub fn handle_request(&mut self) {
        self.add(u64::from(self.config.percent));
    }

    /// Takes one retry. Returns false if none is available.
    pub fn take(&mut self, now: Monotonic) -> bool {
        let ms = u64::try_from(now.since(self.refilled_at).as_millis()).unwrap_or(u64::MAX);
        let earned = ms.saturating_mul(u64::from(self.config.floor_per_second)) / 10;
        if earned > 0 {
            self.refilled_at = now;
            self.add(earned);
        }
        match self.available.checked_sub(100) {
            Some(rest) => {
                self.available = rest;
                true
            }
            None => false,
        }
    }

    fn add(&mut self, hundredths: u64) {
        let limit = u64::from(self.config.burst) * 100;
        self.available = self.available.saturating_add(hundredths).min(limit);
    }
}
