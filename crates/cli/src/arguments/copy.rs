//! The arguments of `ringfort kv export` and `ringfort kv import`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ringfort_import::kv::FileFormat;

use super::Connection;
use super::formats::{Choice, HintArguments};
use crate::paths;

pub(super) const EXPORT_HELP: &str = "\
An export has keys, values and times to live. It cannot hold streams or large Redis collections, and
fails if its range has any. FILE is replaced only if the export succeeds.

Examples:
  ringfort kv export keys.jsonl
  ringfort kv export --prefix user: users.csv
  ringfort kv export | gzip > keys.jsonl.gz";

pub(super) const IMPORT_HELP: &str = "\
The input is CSV, JSON Lines, a JSON array or map, or an export of Consul or etcd. Rows need the
columns key and value, unless you name others; ttl is optional. The whole input is checked first:
if a row is wrong or a key occurs twice, nothing is written, and the exit code is 2. After an
interruption, run the same command again.

Examples:
  ringfort kv import keys.jsonl
  ringfort kv import --dry-run users.csv
  ringfort kv import countries.csv --key-column Code --value-column Name --prefix country/
  consul kv export app/ | ringfort kv import
  gunzip < keys.jsonl.gz | ringfort kv import --if-absent";

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// The file to write [default: standard output]
    #[arg(value_parser = paths::parser())]
    pub(crate) file: Option<PathBuf>,
    /// Only keys with this prefix [default: all keys]
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<OsString>,
    /// Only the keys of this Redis database
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<OsString>(), conflicts_with = "prefix")]
    pub(crate) redis: Option<OsString>,
    /// The format of the file [default: csv if FILE ends with .csv, otherwise jsonl]
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) format: Option<Choice<FileFormat>>,
    /// Leave out streams and large Redis collections instead of failing
    #[arg(long)]
    pub(crate) partial: bool,
    #[command(flatten)]
    pub(crate) retries: RetryArguments,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// The file to read [default: standard input]
    #[arg(value_parser = paths::parser())]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) hints: HintArguments,
    /// Skip keys that exist, and keep their values
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Only check the file; needs no cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Concurrent requests of up to 1,000 rows, 1 to 64; many can overload a node [default: 2 requests of 500 rows]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) parallel: Option<u8>,
    #[command(flatten)]
    pub(crate) retries: RetryArguments,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct RetryArguments {
    /// How long a request is retried while the cluster is overloaded or unavailable
    #[arg(long, default_value = "1m", value_name = "TIME", value_parser = ringfort_types::parse_duration)]
    pub(crate) retry_for: Duration,
}
