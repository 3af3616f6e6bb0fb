//! The arguments of `ringfort auth`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::{ChangeArguments, Connection};
use crate::paths;

pub(super) const EXAMPLES: &str = "\
Examples:
  ringfort auth role add app --read-write app/ --read config/
  ringfort auth user add ada --role app
  ringfort auth enable
  ringfort auth whoami --user ada";

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Turn authentication on, and create the user root; asks for its password unless --password-file has it
    Enable(Connection),
    /// Turn authentication off: every client can then do everything
    Disable(ChangeArguments),
    /// Show the user, roles and grants of the credentials
    Whoami(Connection),
    /// Print a short-lived token for a user with a password
    Token(Connection),
    /// Show and change users
    #[command(subcommand)]
    User(UserCommand),
    /// Show and change roles
    #[command(subcommand)]
    Role(RoleCommand),
    /// Show and change the keys that sign tokens
    #[command(subcommand)]
    Key(KeyCommand),
    /// Give root a new password at the next start of a stopped node; needs no credentials
    ResetRoot {
        /// The node's data directory
        #[arg(long, value_name = "DIRECTORY", value_parser = paths::parser())]
        data_dir: PathBuf,
        /// The file with the new password; without it, the command asks
        #[arg(long, value_name = "FILE", value_parser = paths::parser())]
        password_file: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List the users
    #[command(visible_alias = "ls")]
    List(Connection),
    /// Show a user, and whether its old password is still in use; exits 1 if it does not exist
    Show(Named<Connection>),
    /// Create a user; asks for its password by default; exits 1 if it exists
    Add(Named<UserArguments>),
    /// Change the password or the roles of a user; exits 1 if it does not exist
    Set(Named<UserSetArguments>),
    /// Remove a user; the name jwt:SUBJECT bars that subject of the identity provider
    #[command(visible_alias = "rm")]
    Remove(Named<ChangeArguments>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// List the roles with their grants
    #[command(visible_alias = "ls")]
    List(Connection),
    /// Show a role; exits 1 if it does not exist
    Show(Named<Connection>),
    /// Create a role; exits 1 if it exists
    Add(Named<RoleArguments>),
    /// Change the grants of a role; exits 1 if it does not exist
    Set(Named<RoleSetArguments>),
    /// Remove a role
    #[command(visible_alias = "rm")]
    Remove(Named<ChangeArguments>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// List the signing keys
    #[command(visible_alias = "ls")]
    List(Connection),
    /// Make all nodes sign with new keys; earlier tokens stay valid
    Rotate(Connection),
    /// Remove a signing key, so that its tokens are refused
    #[command(visible_alias = "rm")]
    Remove {
        /// The key's id
        id: u64,
        #[command(flatten)]
        change: ChangeArguments,
    },
}

/// The arguments of a command for one user or role.
#[derive(Debug, Args)]
pub(crate) struct Named<T: Args> {
    /// The name of the user or role
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) rest: T,
}

#[derive(Debug, Args)]
pub(crate) struct UserArguments {
    /// A role of the user; repeatable. These replace all earlier roles
    #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
    pub(crate) roles: Vec<String>,
    /// The user has no roles
    #[arg(long, conflicts_with = "roles")]
    pub(crate) no_roles: bool,
    /// The file with this user's new password; --password-file has your own
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), group = "password")]
    pub(crate) new_password_file: Option<PathBuf>,
    /// Ask for the new password
    #[arg(long, group = "password")]
    pub(crate) ask_password: bool,
    /// The user has no password, and logs in with a certificate or a JWT
    #[arg(long, group = "password")]
    pub(crate) no_password: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct UserSetArguments {
    /// Also accept the old password for this time, at most 30d. Without a new password, change only that time; 0s ends the old password
    #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration, conflicts_with_all = ["roles", "no_roles", "no_password"])]
    pub(crate) keep_old: Option<Duration>,
    #[command(flatten)]
    pub(crate) user: UserArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RoleArguments {
    /// Allow reading and listing the keys with this prefix; repeatable
    #[arg(long, value_name = "PREFIX")]
    pub(crate) read: Vec<OsString>,
    /// Allow writing and deleting the keys with this prefix; repeatable
    #[arg(long, value_name = "PREFIX")]
    pub(crate) write: Vec<OsString>,
    /// Allow reading and writing the keys with this prefix; repeatable
    #[arg(long, value_name = "PREFIX")]
    pub(crate) read_write: Vec<OsString>,
    /// Allow reading and writing this Redis database; repeatable
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<OsString>())]
    pub(crate) redis: Vec<OsString>,
    /// Allow reading this Redis database; repeatable
    #[arg(long, value_name = "DATABASE", value_parser = super::database::prefix::<OsString>())]
    pub(crate) read_redis: Vec<OsString>,
    /// Accept an empty prefix, as in --read '', which stands for all keys
    #[arg(long)]
    pub(crate) all_keys: bool,
    /// Allow a verb that does not concern keys; repeatable
    #[arg(long, value_name = "VERB", value_delimiter = ',', value_parser = ["cluster", "auth", "backup", "metrics"])]
    pub(crate) allow: Vec<String>,
    /// The role allows nothing
    #[arg(long, conflicts_with_all = ["read", "write", "read_write", "redis", "read_redis", "allow"])]
    pub(crate) no_grants: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct RoleSetArguments {
    /// Keep the role's read, write and --allow grants, as far as this command names none of the same kind
    #[arg(long, conflicts_with_all = ["replace", "no_grants"])]
    pub(crate) keep_others: bool,
    /// Remove all grants that this command does not name
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) role: RoleArguments,
}
