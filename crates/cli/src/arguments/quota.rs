//! The arguments of `ringfort quota`.

use clap::{Args, Subcommand};

use super::Connection;
use crate::config::value::parse_size;

pub(super) const EXAMPLES: &str = "\
Examples:
  ringfort quota set shop --prefix shop/ --limit 2GiB
  ringfort quota set pages --redis 1 --limit 256MiB --evict
  ringfort quota set pages --limit 512MiB
  ringfort quota list
  ringfort quota delete shop";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Create a quota or a cache, or change some of its settings and keep the others
    Set(SetArguments),
    /// Show the quotas and their usage
    List(Connection),
    /// Remove a quota, and keep its keys
    Delete {
        /// The name of the quota
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetArguments {
    /// The name of the quota: letters, digits, '-', '_' and '.'
    pub(crate) name: String,
    /// Cover the keys and streams with this prefix; a new quota needs this or --redis
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Cover this Redis database
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<String>(), conflicts_with = "prefix")]
    pub(crate) redis: Option<String>,
    /// The limit for one copy of the data, such as 2GiB; none: the quota only counts
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    pub(crate) limit: Option<Limit>,
    /// Create a cache, which evicts the least recently used keys instead of refusing writes, or resume a paused cache
    #[arg(long)]
    pub(crate) evict: bool,
    /// Turn a cache into a quota that refuses writes at its limit
    #[arg(long, conflicts_with = "evict")]
    pub(crate) no_evict: bool,
    /// Do not ask for confirmation if existing keys may be evicted
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

/// The value of `--limit`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    Bytes(u64),
    None,
}

fn limit(text: &str) -> Result<Limit, &'static str> {
    if text == "none" {
        return Ok(Limit::None);
    }
    let bytes = parse_size(text).filter(|bytes| *bytes > 0);
    bytes.map(Limit::Bytes).ok_or("give a size above zero, such as 256MiB, or none")
}
