//! Judges quotas, for the command line, the doctor and the dashboard.

mod usage;
mod warnings;

pub use usage::{Outside, QuotaRow};
pub use warnings::{NodeSpace, warnings};
