//! The arguments of `ringfort doctor` and `ringfort requests`.

use std::path::PathBuf;

use clap::Args;

use super::Connection;
use crate::paths;

pub(super) const DOCTOR_EXAMPLES: &str = "\
Exits with 0 if there are no findings, with 1 if there are findings, and with 3 if no endpoint answers.

Examples:
  ringfort doctor --endpoint db1:7400 --endpoint db2:7400
  ringfort doctor --bundle report.tar.gz
  kubectl exec ringfort-0 -- /ringfort doctor --bundle - > report.tar.gz";

pub(super) const REQUESTS_EXAMPLES: &str = "\
Examples:
  ringfort requests --slow
  ringfort requests --failed --limit 5 -o json";

#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// Also write what a bug report needs to this .tar.gz file, or with - to standard output: no values, keys, secrets or other text of applications
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub(crate) bundle: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct RequestsArguments {
    /// Show the slowest requests and the failed requests; this is the default
    #[arg(long)]
    pub(crate) slow: bool,
    /// Show only the failed requests
    #[arg(long, conflicts_with = "slow")]
    pub(crate) failed: bool,
    /// How many requests each list shows, at most 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) limit: u8,
    #[command(flatten)]
    pub(crate) connection: Connection,
}
