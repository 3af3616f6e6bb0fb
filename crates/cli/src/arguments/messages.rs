//! The arguments of `kv watch`, `publish`, `subscribe` and `stream`.

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ringfort_client::{GroupStart, MessageState};

use super::Connection;

pub(crate) const DEFAULT_GROUP: &str = "default";

pub(super) const WATCH_HELP: &str = "\
Each change prints one line: put, delete or expire, the key, the version, and the value. `current`
follows the state. `reset` says that changes were missed, and that the state follows. With -o json,
each line has a token for --from, and lines of the type `progress` keep the token recent while
nothing changes. The command reconnects automatically.

Examples:
  ringfort kv watch --prefix config/ --from state
  ringfort kv watch leader --count 1";

pub(super) const STREAM_EXAMPLES: &str = "\
Examples:
  ringfort stream group jobs --max-deliveries 5 --backoff 10s
  ringfort stream retain jobs unacknowledged
  ringfort stream add jobs 'resize 17'
  ringfort stream consume jobs --concurrency 4 -- ./work.sh
  ringfort stream dead jobs
  ringfort stream show jobs 17
  ringfort stream read events --follow";

const CONSUME_HELP: &str = "\
The command runs once for each message, which is its standard input. It gets RINGFORT_MESSAGE_ID and
RINGFORT_MESSAGE_DELIVERIES. If it exits with 0, the message is acknowledged. Otherwise the group gets
the message again after its backoff. Without a backoff, the message returns after one lease, and that
time doubles with each delivery. The exit status and the end of standard error are stored as the
error of the message, which `stream waiting` and `stream dead` show.

The lease is extended while the command runs. The command and its child processes are killed after
--job-timeout, and if the lease is lost. After SIGTERM or SIGINT the consumer waits for the running
commands; Ctrl-C reaches those commands too, and a job that it interrupts uses up no delivery. A
process that has detached itself from the command is not killed, and a consumer that gets SIGKILL
cannot kill anything. If the group is deleted, the consumer exits with an error.";

#[derive(Debug, Args)]
pub(crate) struct Following {
    /// Use all names with this prefix, instead of a single name
    #[arg(long, conflicts_with = "name", required_unless_present_any = ["name", "redis"])]
    pub(crate) prefix: Option<OsString>,
    /// Use all names of this Redis database
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<OsString>(), conflicts_with_all = ["name", "prefix"])]
    pub(crate) redis: Option<OsString>,
    /// Where to begin: now, a token, or state (existing keys first; a channel has no state)
    #[arg(long, default_value = "now", allow_hyphen_values = true)]
    pub(crate) from: String,
    /// Exit after this many changes; lines of progress do not count
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct WatchArguments {
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) name: Option<OsString>,
    /// Leave out the values
    #[arg(long)]
    pub(crate) keys_only: bool,
    #[command(flatten)]
    pub(crate) following: Following,
}

#[derive(Debug, Args)]
pub(crate) struct SubscribeArguments {
    /// The channel
    #[arg(value_name = "CHANNEL")]
    pub(crate) name: Option<OsString>,
    #[command(flatten)]
    pub(crate) following: Following,
}

#[derive(Debug, Args)]
pub(crate) struct PublishArguments {
    /// The channel
    pub(crate) channel: OsString,
    /// The message; -: standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: OsString,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The stream
    pub(crate) name: OsString,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct NamedGroup {
    #[command(flatten)]
    pub(crate) stream: Named,
    /// The consumer group
    #[arg(long, default_value = DEFAULT_GROUP, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) group: String,
}

#[derive(Debug, Args)]
pub(crate) struct GroupListing {
    #[command(flatten)]
    pub(crate) of: NamedGroup,
    /// Print at most this many messages
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct FailureListing {
    #[command(flatten)]
    pub(crate) listing: GroupListing,
    /// Also print the time and the error of the last failure; a terminal and JSON always get them
    #[arg(long)]
    pub(crate) errors: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Retain {
    /// Remove a message when every group has finished it
    Unacknowledged,
    /// Keep a message until it expires or is trimmed
    All,
}

/// The value of `--max-deliveries`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Deliveries {
    AtMost(NonZeroU32),
    NoLimit,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StreamCommand {
    /// List the streams, with the totals of their groups
    List {
        /// List only the streams whose names have this prefix
        #[arg(long)]
        prefix: Option<OsString>,
        #[command(flatten)]
        connection: Connection,
    },
    #[command(flatten)]
    OfStream(OneStreamCommand),
    #[command(flatten)]
    OfQueue(QueueCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum OneStreamCommand {
    /// Append a message, and print its id
    Add {
        #[command(flatten)]
        stream: Named,
        /// The message; -: standard input
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        /// How long the message is kept [default: until the stream is deleted]
        #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
        ttl: Option<Duration>,
        /// Deliver the message to no group before this time has passed
        #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
        delay: Option<Duration>,
    },
    /// Print messages: the id and the value
    Read {
        #[command(flatten)]
        stream: Named,
        /// Start after this message id; without --generation, an id beyond the end of the stream is an error
        #[arg(long, value_name = "ID", default_value_t = 0)]
        after: u64,
        /// Start from the beginning if the stream no longer has this generation, which `stream info -o json` shows
        #[arg(long, value_name = "N")]
        generation: Option<u64>,
        /// Exit after this many messages
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Wait for further messages
        #[arg(short, long)]
        follow: bool,
    },
    /// Run a command for each message, as one consumer of a group
    #[command(after_help = CONSUME_HELP)]
    Consume(ConsumeArguments),
    /// Show a stream and its groups; exits 1 if it does not exist
    Info(Named),
    /// Delete a stream, or one of its groups; exits 1 if it does not exist
    Delete {
        #[command(flatten)]
        stream: Named,
        /// Delete only this group, which ends its consumers
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        group: Option<String>,
        /// Delete nothing unless the stream has this generation, which `stream info -o json` prints
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        if_generation: Option<u64>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Create a consumer group, or change some of its settings, and print all of them
    Group {
        #[command(flatten)]
        stream: Named,
        /// The consumer group [default: default, unless the stream has only other groups]
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        group: Option<String>,
        /// The first message of a new group: beginning, end, or an id
        #[arg(long, default_value = "beginning", value_parser = parse_start)]
        start: GroupStart,
        /// How often a message is delivered before it is dead; none removes the limit
        #[arg(long, value_name = "N", value_parser = parse_deliveries)]
        max_deliveries: Option<Deliveries>,
        /// The pause before a failed message is delivered again; it doubles with each delivery; 0s removes it
        #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
        backoff: Option<Duration>,
        /// Spread each backoff between half and all of its length
        #[arg(long)]
        jitter: bool,
        /// Remove the jitter
        #[arg(long, conflicts_with = "jitter")]
        no_jitter: bool,
    },
    /// Print the messages that consumers hold: the id, the deliveries, and the rest of the lease
    Pending(GroupListing),
    /// Print the messages that are ready for their first delivery: the id and the value
    Backlog(GroupListing),
    /// Print the messages whose delay has not passed: the id, the rest of the delay, and the value
    Delayed(GroupListing),
    /// Print the failed messages that will return: the id, the deliveries, the time until then, and the value
    Waiting(FailureListing),
    /// Print the messages that have used up their deliveries: the id, the deliveries, and the value
    Dead(FailureListing),
    /// Show a message, and its state in each group; exits 1 if the stream has never had this id
    Show {
        #[command(flatten)]
        stream: Named,
        /// The id of the message
        id: u64,
    },
    /// Deliver dead messages again, and print their number; exits 1 if a message is not dead
    Retry {
        #[command(flatten)]
        of: NamedGroup,
        /// The ids of the messages
        #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
        ids: Vec<u64>,
        /// Retry all dead messages of the group
        #[arg(long)]
        all: bool,
        /// Change nothing unless the stream has this generation, which `stream show` prints
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        if_generation: Option<u64>,
    },
    /// Cancel delayed, pending, waiting or dead messages for a group, and print their number; exits 1 for any other message
    Discard {
        #[command(flatten)]
        of: NamedGroup,
        /// The ids of the messages
        #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
        ids: Vec<u64>,
        /// Discard all dead messages of the group
        #[arg(long)]
        all: bool,
        /// Discard only the messages that are still in this state
        #[arg(long, value_name = "STATE", value_parser = state_parser(), conflicts_with = "all")]
        if_state: Option<MessageState>,
        /// Change nothing unless the stream has this generation, which `stream show` prints
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        if_generation: Option<u64>,
    },
    /// Set which messages a stream keeps
    Retain {
        #[command(flatten)]
        stream: Named,
        /// The messages to keep
        #[arg(value_enum)]
        messages: Retain,
    },
    /// Remove old messages, also unfinished ones, and print their number
    Trim {
        #[command(flatten)]
        stream: Named,
        /// Remove the messages with lower ids
        #[arg(long, value_name = "ID", required_unless_present = "keep", conflicts_with = "keep")]
        before: Option<u64>,
        /// Keep only this many of the newest messages
        #[arg(long, value_name = "N")]
        keep: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ConsumeArguments {
    #[command(flatten)]
    pub(crate) stream: Named,
    /// The command and its arguments, after --
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    /// The consumer group; each message goes to one consumer of the group [default: default, unless the stream has only other groups]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) group: Option<String>,
    /// How long a message stays reserved if this consumer stops responding
    #[arg(long, default_value = "30s", value_name = "TIME", value_parser = ringfort_types::parse_duration)]
    pub(crate) lease: Duration,
    /// How many commands run at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) concurrency: u16,
    /// How long a command may run before it is killed and its job has failed [default: 30 leases]
    #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
    pub(crate) job_timeout: Option<Duration>,
    /// Exit after this many deliveries, whether or not the command succeeded
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Exit when there is no message to claim
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Let commands write directly to standard error; the error of a job is then only its exit status
    #[arg(long)]
    pub(crate) inherit_stderr: bool,
}

impl StreamCommand {
    pub(crate) fn connection(&self) -> &Connection {
        match self {
            Self::List { connection, .. } => connection,
            Self::OfStream(command) => &command.stream().connection,
            Self::OfQueue(command) => &command.stream().connection,
        }
    }
}

impl OneStreamCommand {
    pub(crate) fn stream(&self) -> &Named {
        match self {
            Self::Add { stream, .. }
            | Self::Read { stream, .. }
            | Self::Info(stream)
            | Self::Delete { stream, .. } => stream,
            Self::Consume(arguments) => &arguments.stream,
        }
    }
}

impl QueueCommand {
    /// The group, for the commands that need an existing group.
    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            Self::Pending(listing) | Self::Backlog(listing) | Self::Delayed(listing) => {
                Some(&listing.of.group)
            }
            Self::Waiting(failed) | Self::Dead(failed) => Some(&failed.listing.of.group),
            Self::Retry { of, .. } | Self::Discard { of, .. } => Some(&of.group),
            Self::Group { .. } | Self::Show { .. } | Self::Retain { .. } | Self::Trim { .. } => {
                None
            }
        }
    }

    pub(crate) fn stream(&self) -> &Named {
        match self {
            Self::Pending(GroupListing { of, .. })
            | Self::Backlog(GroupListing { of, .. })
            | Self::Delayed(GroupListing { of, .. })
            | Self::Retry { of, .. }
            | Self::Discard { of, .. } => &of.stream,
            Self::Waiting(failed) | Self::Dead(failed) => &failed.listing.of.stream,
            Self::Group { stream, .. }
            | Self::Show { stream, .. }
            | Self::Retain { stream, .. }
            | Self::Trim { stream, .. } => stream,
        }
    }
}

fn state_parser() -> impl TypedValueParser<Value = MessageState> {
    PossibleValuesParser::new(["delayed", "pending", "waiting", "dead"]).map(MessageState::from)
}

fn parse_start(text: &str) -> Result<GroupStart, &'static str> {
    match text {
        "beginning" => Ok(GroupStart::Beginning),
        "end" => Ok(GroupStart::End),
        id => id.parse().map(GroupStart::Id).map_err(|_| "use beginning, end, or a message id"),
    }
}

fn parse_deliveries(text: &str) -> Result<Deliveries, &'static str> {
    match text {
        "none" => Ok(Deliveries::NoLimit),
        limit => limit.parse().map(Deliveries::AtMost).map_err(|_| "use a number from 1, or none"),
    }
}
