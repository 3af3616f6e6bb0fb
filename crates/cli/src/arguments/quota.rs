//! The arguments of `ringfort quota`.

use clap::{ArgGroup, Args, Subcommand};

use super::Connection;
use crate::config::value::parse_size;

pub(super) const EXAMPLES: &str = "\
Examples:
  ringfort quota set shop --prefix shop/ --limit 2GiB
  ringfort quota set pages --redis 1 --limit 256MiB --evict
  ringfort quota list
  ringfort quota delete shop";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Create a quota or a cache, change its limit, or resume a paused cache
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
#[command(group(ArgGroup::new("keys").required(true).args(["prefix", "redis"])))]
pub(crate) struct SetArguments {
    /// The name of the quota: letters, digits, '-', '_' and '.'
    pub(crate) name: String,
    /// Cover the keys and streams with this prefix
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Cover this Redis database
    #[arg(long, value_name = "DATABASE")]
    pub(crate) redis: Option<u8>,
    /// The limit for one copy of the data, such as 2GiB; without a limit, the quota only counts
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    pub(crate) limit: Option<u64>,
    /// Make a cache: evict the least recently used keys instead of refusing writes
    #[arg(long, requires = "limit")]
    pub(crate) evict: bool,
    /// Do not ask for confirmation if existing keys may be evicted
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

fn limit(text: &str) -> Result<u64, &'static str> {
    parse_size(text).filter(|bytes| *bytes > 0).ok_or("give a size above zero, such as 256MiB")
}
