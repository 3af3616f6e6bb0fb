//! The doctor's checks. They are pure functions of a survey, which the command line takes from outside, or a node from its peers.

mod checks;
mod finding;
mod survey;

pub use checks::all as findings;
pub use finding::{Culprit, Finding, Severity, Subject};
pub use survey::{Missing, Survey};
