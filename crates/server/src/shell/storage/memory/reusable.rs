//! Estimates how much of the memory in use is free inside the process.
//!
//! The allocator returns memory of deleted records to the system only in whole pages. New records reuse the rest. Without an estimate of it,
//! puts could stay refused after deletes, however many.

/// Monitors the memory in use and the size of the data.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reusable {
    /// The largest size of the data, and the memory in use at that time.
    largest: (u64, u64),
}

/// The estimate counts up to this fraction of the reserve. If new records cannot reuse the memory after all, for example because they are
/// larger, no more of the reserve than this is lost.
const SHARE_OF_RESERVE: u64 = 4;

impl Reusable {
    /// Takes a measurement, in bytes. Returns how much of `used` new records can reuse.
    pub(super) fn observe(&mut self, used: u64, stored: u64, reserve: u64) -> u64 {
        if stored >= self.largest.0 {
            self.largest = (stored, used);
        }
        let deleted = self.largest.0 - stored;
        let returned = self.largest.1.saturating_sub(used);
        deleted.saturating_sub(returned).min(reserve / SHARE_OF_RESERVE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_data_is_reusable_unless_it_was_returned() {
        let mut reusable = Reusable::default();
        assert_eq!(reusable.observe(100, 60, 400), 0);
        assert_eq!(reusable.observe(200, 150, 400), 0);
        assert_eq!(reusable.observe(200, 110, 400), 40);
        assert_eq!(reusable.observe(170, 110, 400), 10, "the allocator returned 30");
        assert_eq!(reusable.observe(160, 110, 400), 0);
        assert_eq!(reusable.observe(210, 20, 400), 100, "never more than a part of the reserve");
        assert_eq!(reusable.observe(210, 150, 400), 0);
    }
}
