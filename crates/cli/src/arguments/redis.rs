//! The arguments of `ringfort redis`.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::Connection;
use super::copy::RetryArguments;
use crate::output::Format;
use crate::paths;

const CHECK_HELP: &str = "\
The check only reads the server, and needs no cluster. It knows the commands that the server has
run since its start, so check a server that has seen all your workloads. The exit code is 1 if
something would not work, or could not be checked.

Example:
  ringfort redis check redis://127.0.0.1:6379";

const IMPORT_HELP: &str = "\
The import only reads the source, and compares every key with its copy. If a key cannot be imported
or differs, the key is named, and the exit code is 1.

Without --follow, stop the source's writers first. After an interruption, run the same command again.
With --follow, wait for the line \"following\", stop the writers, and press Ctrl-C. The import then
copies the last changes. When it has ended with the exit code 0, start the writers on Ringfort.

Examples:
  ringfort redis import redis://127.0.0.1:6379
  ringfort redis import redis://127.0.0.1:6379 --follow
  ringfort redis import redis://127.0.0.1:6379/0 --into 3 --match 'session:*'
  ringfort redis import rediss://app@cache.example.com:6380 --source-password-file password";

const EXPORT_HELP: &str = "\
The export only reads Ringfort, and is not a snapshot: stop the writers first. At the end, every key
is compared with its copy. If a key cannot be exported or differs, the key is named, and the exit
code is 1. After an interruption, run the same command again.

Examples:
  ringfort redis export redis://127.0.0.1:6379 --replace --delete-extra
  ringfort redis export redis://127.0.0.1:6379/0 --from 7 --match leaderboard --replace";

#[derive(Debug, Subcommand)]
pub(crate) enum RedisCommand {
    /// Say which commands, keys, functions and settings of a running Redis or Valkey server would not work on Ringfort
    #[command(after_help = CHECK_HELP)]
    Check(CheckArguments),
    /// Copy the keys of a running Redis or Valkey server, with their types and times to live
    #[command(after_help = IMPORT_HELP)]
    Import(ImportArguments),
    /// Copy Ringfort's Redis databases into a running Redis or Valkey server
    #[command(after_help = EXPORT_HELP)]
    Export(ExportArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CheckArguments {
    /// The source: a URL with the scheme redis, or rediss for TLS. A path such as /0 selects the keys of one database
    pub(crate) url: String,
    #[command(flatten)]
    pub(crate) source: SourceArguments,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct SourceArguments {
    /// File with the password for the source
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    source_password_file: Option<PathBuf>,
    /// PEM file with the CA of the source [default: the CAs of the system]
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    source_ca: Option<PathBuf>,
    /// PEM file with a client certificate for the source
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "source_cert")]
    source_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// The source: a URL with the scheme redis, or rediss for TLS. A path such as /0 selects one database; without a path, all are copied
    // Text, because clap would repeat a URL with a password in its error.
    pub(crate) url: String,
    /// The database of Ringfort that gets the URL's database [default: the same number]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) into: Option<u8>,
    /// Keep copying the source's changes until Ctrl-C or SIGTERM
    #[arg(long)]
    pub(crate) follow: bool,
    /// Forget that other sources were imported into the same databases, so that --delete-extra may delete their keys
    #[arg(long)]
    pub(crate) only_source: bool,
    #[command(flatten)]
    pub(crate) source: SourceArguments,
    #[command(flatten)]
    pub(crate) transfer: TransferArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// The target: a URL with the scheme redis, or rediss for TLS. A path such as /0 selects one database; without a path, all are copied
    pub(crate) url: String,
    /// The database of Ringfort that is copied into the URL's database [default: the same number]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) from: Option<u8>,
    /// File with the password for the target
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    target_password_file: Option<PathBuf>,
    /// PEM file with the CA of the target [default: the CAs of the system]
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    target_ca: Option<PathBuf>,
    /// PEM file with a client certificate for the target
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "target_key")]
    target_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "target_cert")]
    target_key: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) transfer: TransferArguments,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArguments {
    /// Copy, compare and delete only the keys that match this pattern, which has the syntax of SCAN's MATCH
    #[arg(long = "match", value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) pattern: Option<String>,
    /// Overwrite keys that exist in the target, instead of keeping them
    #[arg(long)]
    pub(crate) replace: bool,
    /// Delete the keys of the copied databases that the target has and the source lacks
    #[arg(long)]
    pub(crate) delete_extra: bool,
    /// Do not copy the libraries of functions. --match leaves them out too
    #[arg(long)]
    pub(crate) no_functions: bool,
    #[command(flatten)]
    pub(crate) retries: RetryArguments,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

/// The files for the connection to the server that the URL names.
pub(crate) struct CredentialFiles<'a> {
    pub(crate) password: Option<&'a Path>,
    pub(crate) ca: Option<&'a Path>,
    /// A certificate and its private key.
    pub(crate) identity: Option<(&'a Path, &'a Path)>,
}

impl SourceArguments {
    pub(crate) fn credentials(&self) -> CredentialFiles<'_> {
        CredentialFiles {
            password: self.source_password_file.as_deref(),
            ca: self.source_ca.as_deref(),
            identity: self.source_cert.as_deref().zip(self.source_key.as_deref()),
        }
    }
}

impl ExportArguments {
    pub(crate) fn credentials(&self) -> CredentialFiles<'_> {
        CredentialFiles {
            password: self.target_password_file.as_deref(),
            ca: self.target_ca.as_deref(),
            identity: self.target_cert.as_deref().zip(self.target_key.as_deref()),
        }
    }
}
