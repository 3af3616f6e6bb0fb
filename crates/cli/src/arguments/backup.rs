//! The arguments of `ringfort backup`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use ringfort_backup::{Place, PointId, now_ms, parse_time};
use ringfort_types::parse_duration;

use super::copy::RetryArguments;
use super::{ChangeArguments, Connection};
use crate::config::value::parse_size;
use crate::output::Format;
use crate::paths;

pub(super) const EXAMPLES: &str = "\
A target is a file, a directory, - for standard output or input, or s3://bucket/path. S3 takes
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.

Examples:
  ringfort backup create backups/
  ringfort backup create s3://acme/ringfort --continuous --keep 7
  ringfort backup restore backups/ --at 15m --prefix orders/ --into undo/orders/
  ringfort backup restore --redis 0 --match 'order:*' --at 15m
  ringfort backup schedule --every 1d --start 03:00 --keep 14";

const RESTORE_HELP: &str = "\
The backup is verified and copied to TMPDIR before anything is written. The range answers 503 until
the restore ends. Exit code 4: it was interrupted, and the range stays closed until --resume or
--abandon. With --match, no range is closed, and you repeat an interrupted restore.";

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Copy all keys, streams, users and settings as of one moment
    Create(CreateArguments),
    /// List the backups in a target; needs no cluster
    List(ListArguments),
    /// Check the backups in a target by reading every byte; needs no cluster
    Verify(VerifyArguments),
    /// Restore a backup, or the keys with one prefix, into the cluster
    #[command(after_help = RESTORE_HELP)]
    Restore(RestoreArguments),
    /// Show or change when the nodes make backups to their backup.target
    Schedule(ScheduleArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArguments {
    /// A new file, a directory, - or s3://bucket/path
    #[arg(value_parser = place())]
    pub(crate) target: Place,
    /// Run until stopped, and also store every change, for point-in-time recovery with `restore --at`
    #[arg(long)]
    pub(crate) continuous: bool,
    /// The time between two restore points
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = interval, requires = "continuous")]
    pub(crate) point_every: Duration,
    /// The time between two full backups
    #[arg(long, default_value = "1d", value_name = "TIME", value_parser = interval, requires = "continuous")]
    pub(crate) full_every: Duration,
    /// Verify the new backup, and then keep only N of the backups of this cluster that were made with --keep or by the schedule
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) keep: Option<u16>,
    /// If some shards have no leader, or a restore has closed a range, save the rest instead of failing
    #[arg(long, conflicts_with = "continuous")]
    pub(crate) partial: bool,
    /// Leave out the keys of this cache, or of this prefix, which ends with a separator such as a slash; can be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) exclude: Vec<String>,
    /// Leave out this Redis database, like --exclude; can be repeated
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<String>())]
    pub(crate) exclude_redis: Vec<String>,
    /// Make a backup without --key-file although the cluster or the target has encrypted backups
    #[arg(long, conflicts_with = "key_file")]
    pub(crate) allow_unencrypted: bool,
    #[command(flatten)]
    pub(crate) transfer: TransferArguments,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    /// A file, a directory or s3://bucket/path
    #[arg(value_parser = place())]
    pub(crate) target: Place,
    /// List each restore point, for `restore --point`; name a file to list only the points of that backup
    #[arg(long)]
    pub(crate) points: bool,
    #[command(flatten)]
    pub(crate) files: ReadArguments,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// A file, a directory, - or s3://bucket/path
    #[arg(value_parser = place())]
    pub(crate) target: Place,
    #[command(flatten)]
    pub(crate) files: ReadArguments,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// A file, a directory, - or s3://bucket/path [default: the target of the scheduled backups]
    #[arg(value_parser = place())]
    pub(crate) source: Option<Place>,
    /// Only keys and streams with this prefix [default: all]
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<OsString>,
    /// Only this Redis database
    #[arg(long, value_name = "DATABASE", conflicts_with = "prefix")]
    pub(crate) redis: Option<u8>,
    /// Only the Redis keys that match this pattern of SCAN; deletes nothing, and the database keeps serving
    #[arg(long = "match", value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new(), requires = "redis", conflicts_with_all = ["prefix", "with_users", "resume", "abandon", "rate"])]
    pub(crate) pattern: Option<String>,
    /// Restore the keys under this prefix, which replaces --prefix in their names; with --redis, the number of a database
    #[arg(long, value_name = "PREFIX")]
    pub(crate) into: Option<OsString>,
    /// Use the newest restore point at or before this time: 2026-01-31T09:30:00Z, or 15m for 15 minutes ago [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    pub(crate) at: Option<u64>,
    /// Use this restore point of `backup list --points`; without a number, the last point of that backup
    #[arg(long, value_name = "NAME[:NUMBER]", conflicts_with = "at")]
    pub(crate) point: Option<PointId>,
    /// The cluster whose backup to restore, if the source has backups of several clusters
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) cluster: Option<String>,
    /// Delete the existing keys and streams of the range, or with --match overwrite existing keys; asks for confirmation
    #[arg(long)]
    pub(crate) replace: bool,
    /// Restore what the backup has, although it lacks some shards or a part of the range
    #[arg(long)]
    pub(crate) partial: bool,
    /// Also restore users, roles, settings and quotas
    #[arg(long)]
    pub(crate) with_users: bool,
    /// Also restore the keys and messages that have expired since the backup; all get the time to live that they had left then
    #[arg(long)]
    pub(crate) with_expired: bool,
    /// Continue an interrupted restore, with its point and options
    #[arg(long)]
    pub(crate) resume: bool,
    /// Delete what an interrupted restore has written, and reopen its range; asks for confirmation
    #[arg(long, conflicts_with = "resume")]
    pub(crate) abandon: bool,
    #[command(flatten)]
    pub(crate) files: ReadArguments,
    /// The maximum bytes of keys and values per second, such as 20MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub(crate) rate: Option<u64>,
    #[command(flatten)]
    pub(crate) retries: RetryArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ScheduleArguments {
    /// The time between two full backups, such as 6h or 1d
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
    /// The time of day of one full backup, in UTC; the others follow at the interval of --every
    #[arg(long, value_name = "HH:MM", value_parser = time_of_day)]
    pub(crate) start: Option<u64>,
    /// How many full backups to keep
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<u32>,
    /// Also store every change, for point-in-time recovery with `restore --at`; =false turns this off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) continuous: Option<bool>,
    /// Leave out the keys of this cache, or of this prefix, which ends with a separator such as a slash; can be repeated, and replaces the earlier list
    #[arg(long, value_name = "NAME")]
    pub(crate) exclude: Vec<String>,
    /// Leave out this Redis database, like --exclude; can be repeated
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<String>())]
    pub(crate) exclude_redis: Vec<String>,
    /// Leave out nothing
    #[arg(long, conflicts_with_all = ["exclude", "exclude_redis"])]
    pub(crate) no_exclude: bool,
    /// Turn the schedule on
    #[arg(long)]
    pub(crate) on: bool,
    /// Turn the schedule off
    #[arg(long, conflicts_with = "on")]
    pub(crate) off: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct FileArguments {
    /// A file with the key that encrypts the backup
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub(crate) key_file: Option<PathBuf>,
    /// Take the credentials for S3 from the machine's metadata service
    #[arg(long)]
    pub(crate) instance_role: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReadArguments {
    /// A file with the key of an encrypted backup; repeat it if the backups have different keys
    #[arg(long = "key-file", value_name = "FILE", value_parser = paths::parser())]
    pub(crate) key_files: Vec<PathBuf>,
    /// Take the credentials for S3 from the machine's metadata service
    #[arg(long)]
    pub(crate) instance_role: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArguments {
    #[command(flatten)]
    pub(crate) files: FileArguments,
    /// The maximum bytes of keys and values per second, such as 20MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub(crate) rate: Option<u64>,
    #[command(flatten)]
    pub(crate) retries: RetryArguments,
}

pub(super) fn place() -> impl TypedValueParser<Value = Place> {
    OsStringValueParser::new().try_map(|given| Place::parse(given.as_ref()))
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_millis(100)..=Duration::from_secs(366 * 24 * 3600);
    parse_duration(text)
        .ok()
        .filter(|time| allowed.contains(time))
        .ok_or("give a time from 100ms to 366d, such as 30s")
}

fn rate(text: &str) -> Result<u64, &'static str> {
    parse_size(text.trim_end_matches("/s"))
        .filter(|rate| *rate >= 1024)
        .ok_or("give at least 1KiB, such as 20MiB")
}

/// In milliseconds.
fn time_of_day(text: &str) -> Result<u64, &'static str> {
    let number = |digits: &str, limit| digits.parse::<u64>().ok().filter(|number| *number < limit);
    let minutes = text
        .split_once(':')
        .and_then(|(hour, minute)| Some(number(hour, 24)? * 60 + number(minute, 60)?));
    minutes.map(|minutes| minutes * 60_000).ok_or("give a time from 00:00 to 23:59")
}

/// A mistyped year or zone would choose the newest point, which has the mistake that is to be undone.
fn past_time(text: &str) -> Result<u64, String> {
    const SKEW_MS: u64 = 5 * 60_000;
    let (now_ms, ahead) = (now_ms(), "it is in the future. For the newest point, leave out --at");
    let unix_ms = parse_time(text, now_ms)?;
    if unix_ms > now_ms + SKEW_MS { Err(ahead.into()) } else { Ok(unix_ms) }
}
