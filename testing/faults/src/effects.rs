//! Counts how often the faults that can miss were noticed by their host.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

/// A fault that has missed so often, and never hit, tests nothing.
const MISSES_MAX: u64 = 20;

/// Hits and attempts of each fault.
#[derive(Default)]
pub(crate) struct Effects(BTreeMap<&'static str, (u64, u64)>);

impl Effects {
    pub(crate) fn count(&mut self, fault: &'static str, is_noticed: bool) -> Result<()> {
        let (hits, attempts) = self.0.entry(fault).or_default();
        *hits += u64::from(is_noticed);
        *attempts += 1;
        println!("    {fault} was noticed {hits} times of {attempts}");
        ensure!(*hits > 0 || *attempts < MISSES_MAX, "{fault} has no effect");
        Ok(())
    }
}
