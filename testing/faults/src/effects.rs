//! Counts how often the faults that can miss were noticed.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

/// The share of hits is judged from this number of attempts on.
const ATTEMPTS_MIN: u64 = 20;

/// Hits and attempts of each fault.
#[derive(Default)]
pub(crate) struct Effects(BTreeMap<&'static str, (u64, u64)>);

impl Effects {
    /// Fails if less than `percent_min` of the attempts were noticed, because the campaign then tests less than it claims.
    pub(crate) fn count(
        &mut self,
        fault: &'static str,
        is_noticed: bool,
        percent_min: u64,
    ) -> Result<()> {
        let (hits, attempts) = self.0.entry(fault).or_default();
        *hits += u64::from(is_noticed);
        *attempts += 1;
        println!("    {fault} was noticed {hits} times of {attempts}");
        ensure!(
            *attempts < ATTEMPTS_MIN || *hits * 100 >= *attempts * percent_min,
            "{fault} has too little effect"
        );
        Ok(())
    }
}
