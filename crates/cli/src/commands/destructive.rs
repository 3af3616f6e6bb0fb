//! The commands that destroy data, copies of data, or access. Each names its cluster before it acts, because a variable or a profile may
//! have chosen another cluster than the user expects.

use crate::arguments::backup::BackupCommand;
use crate::arguments::messages::{OneStreamCommand, QueueCommand, StreamCommand};
use crate::arguments::mirror::MirrorCommand;
use crate::arguments::quota::QuotaCommand;
use crate::arguments::redis::{ImportArguments, RedisCommand};
use crate::arguments::{
    AuthCommand, ClusterCommand, Command, Connection, KeyCommand, KvCommand, RoleCommand,
    UpgradeCommand, UserCommand,
};

/// The connection of a destructive command. `None`: the command is harmless, or works without a cluster.
pub(super) fn connection(command: &Command) -> Option<&Connection> {
    Some(match command {
        Command::Kv(KvCommand::Del(it)) if it.key.is_none() => &it.change.connection,
        Command::Kv(KvCommand::Import(it)) if !it.if_absent => &it.connection,
        Command::Redis(RedisCommand::Import(it)) if replaces(it) => &it.transfer.connection,
        Command::Backup(BackupCommand::Restore(it)) => &it.change.connection,
        Command::Stream(
            it @ (StreamCommand::OfStream(OneStreamCommand::Delete { .. })
            | StreamCommand::OfQueue(QueueCommand::Trim { .. } | QueueCommand::Discard { .. })),
        ) => it.connection(),
        Command::Quota(QuotaCommand::Set(it)) if it.evict => &it.connection,
        Command::Cluster(ClusterCommand::Drain(it)) => &it.change.connection,
        Command::Cluster(ClusterCommand::Retire(it)) => &it.change.connection,
        Command::Cluster(ClusterCommand::Remove(it)) => &it.change.connection,
        Command::Cluster(ClusterCommand::Upgrade(UpgradeCommand::Finish(it))) => &it.connection,
        Command::Mirror(it) if !matches!(it, MirrorCommand::Status(_)) => it.connection(),
        Command::Auth(it) => return of_auth(it),
        _ => return None,
    })
}

fn replaces(import: &ImportArguments) -> bool {
    import.follow || import.transfer.replace || import.transfer.delete_extra
}

fn of_auth(command: &AuthCommand) -> Option<&Connection> {
    Some(match command {
        AuthCommand::Enable(connection) => connection,
        AuthCommand::Disable(change) | AuthCommand::Key(KeyCommand::Remove { change, .. }) => {
            &change.connection
        }
        AuthCommand::User(UserCommand::Set(it)) => &it.rest.user.connection,
        AuthCommand::Role(RoleCommand::Set(it)) => &it.rest.role.connection,
        AuthCommand::User(UserCommand::Remove(it)) | AuthCommand::Role(RoleCommand::Remove(it)) => {
            &it.rest.connection
        }
        _ => return None,
    })
}
