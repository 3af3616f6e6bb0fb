//! The two ends of a transfer. Either kind of server can be the source or the target.

mod cluster;
mod connection;
mod local;
mod remote;

use std::hash::{BuildHasher, RandomState};

pub(super) use cluster::caches;
pub(super) use connection::Connection;
pub use connection::Credentials;
pub(super) use local::Local;
use redis::{Cmd, FromRedisValue, Value};
pub use remote::Address;
pub(super) use remote::{Remote, field};
use ringfort_request::redis::keys::{self, DATABASES};
use ringfort_types::Version;

use super::key::{Stop, Word, command, parse, send_halves};
use crate::cluster::Cluster;

/// The names of temporary keys begin with this.
const TEMPORARY: &str = "ringfort-import:";
const SCAN_KEYS: usize = 1000;

#[derive(Clone, Copy)]
pub(super) enum Server<'a> {
    Cluster(&'a Cluster),
    Remote(&'a Remote),
    /// Keys of a backup, which are only a source.
    Local(&'a Local),
}

/// One database of a server.
#[derive(Clone, Copy)]
pub(super) struct Database<'a> {
    pub(super) server: Server<'a>,
    pub(super) number: u32,
}

/// A database, and the database that gets its keys.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) source: Database<'a>,
    pub(super) target: Database<'a>,
}

pub(super) struct Answer {
    pub(super) replies: std::vec::IntoIter<Value>,
    /// An earlier attempt may have been applied too.
    pub(super) is_repeated: bool,
}

/// An iteration of `SCAN`, which leaves out temporary keys.
pub(super) struct Scan<'a> {
    database: Database<'a>,
    pattern: &'a str,
    cursor: Option<u64>,
}

impl Server<'_> {
    /// What messages call this server if it is the target.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Cluster(_) | Self::Local(_) => "Ringfort",
            Self::Remote(_) => "the target",
        }
    }

    /// Each database that has keys, with their number if that is cheap to find. `only` restricts the search.
    pub(super) async fn databases(
        self,
        only: Option<u32>,
    ) -> Result<Vec<(u32, Option<u64>)>, Stop> {
        let is_wanted = |number: &u32| only.is_none_or(|only| only == *number);
        if let Self::Remote(remote) = self
            && !remote.is_ringfort
        {
            let wanted = remote.databases()?.into_iter().filter(|(number, _)| is_wanted(number));
            return Ok(wanted.map(|(number, keys)| (number, Some(keys))).collect());
        }
        // The figures in Ringfort's `INFO` can be a minute old.
        let mut found = Vec::new();
        for number in (0..DATABASES).filter(is_wanted) {
            if !(Database { server: self, number }).is_empty().await? {
                found.push((number, None));
            }
        }
        Ok(found)
    }
}

impl<'a> Database<'a> {
    /// Runs commands as one atomic block. They are built again for each attempt, because times to live run on.
    pub(super) async fn run(self, commands: impl Fn() -> Vec<Cmd>) -> Result<Answer, Stop> {
        match self.server {
            Server::Cluster(cluster) => {
                let (replies, is_repeated) =
                    Box::pin(cluster::run(cluster, self.number, &commands)).await?;
                Ok(Answer { replies: replies.into_iter(), is_repeated })
            }
            Server::Remote(remote) => {
                remote.select(self.number)?;
                Ok(Answer {
                    replies: remote.run_block(commands())?.into_iter(),
                    is_repeated: false,
                })
            }
            Server::Local(local) => {
                Ok(Answer { replies: local.run(&commands())?.into_iter(), is_repeated: false })
            }
        }
    }

    /// Runs commands that only read, and not atomically. Each has a reply, which may be an error.
    pub(super) async fn read(self, commands: &[Cmd]) -> Result<Vec<Value>, Stop> {
        if let Server::Remote(remote) = self.server {
            remote.select(self.number)?;
            return Ok(remote.run(commands)?);
        }
        let mut replies = Vec::new();
        let mut send = async |run: &[Cmd]| {
            self.run(|| run.to_vec()).await.map(|answer| replies.extend(answer.replies))
        };
        send_halves(commands, &mut send).await?;
        Ok(replies)
    }

    /// Runs the same reading command on each key.
    pub(super) async fn read_each(self, verb: &str, names: &[Word]) -> Result<Vec<Value>, Stop> {
        self.read(&Vec::from_iter(names.iter().map(|name| command(verb, name)))).await
    }

    pub(super) async fn ask<T: FromRedisValue>(self, command: Cmd) -> Result<T, Stop> {
        parse(self.read(&[command]).await?.pop())
    }

    /// Reads a range of elements. `count` is halved until the reply is not too large.
    pub(super) async fn ask_range(
        self,
        count: &mut usize,
        read: impl Fn(usize) -> Cmd,
    ) -> Result<Value, Stop> {
        loop {
            match self.ask(read(*count)).await {
                Err(Stop::TooLarge(_)) if *count > 1 => *count /= 2,
                reply => return reply,
            }
        }
    }

    pub(super) async fn delete(self, names: &[impl AsRef<[u8]>]) -> Result<(), Stop> {
        for names in super::key::runs(names, |name| name.as_ref().len()) {
            let names = Vec::from_iter(names.iter().map(AsRef::as_ref));
            self.run(|| vec![command("UNLINK", &names)]).await?.take(1)?;
        }
        Ok(())
    }

    /// Changes nothing, but fails if the server or the user's permissions allow no write.
    pub(super) async fn check_writable(self) -> Result<(), Stop> {
        self.run(|| vec![command("GETDEL", temporary_name())]).await.map(drop)
    }

    pub(super) fn scan(self, pattern: &'a str) -> Scan<'a> {
        Scan { database: self, pattern, cursor: Some(0) }
    }

    pub(super) async fn is_empty(self) -> Result<bool, Stop> {
        let mut scan = self.scan("*");
        while let Some(names) = scan.next().await? {
            if !names.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Begins to watch one key. HTTP has no `WATCH`, so the cluster returns the key's version instead.
    pub(super) async fn watch(self, name: &[u8]) -> Result<Option<Version>, Stop> {
        match self.server {
            Server::Cluster(cluster) => {
                Ok(cluster::version(cluster, keys::key(self.number, name)).await?)
            }
            Server::Remote(_) => {
                let commands = [redis::cmd("UNWATCH"), command("WATCH", name)];
                parse(self.read(&commands).await?.pop()).map(|()| None)
            }
            Server::Local(_) => Ok(None),
        }
    }

    /// Whether the key is unchanged since [`Self::watch`] has returned `version`.
    pub(super) async fn is_unchanged(
        self,
        name: &[u8],
        version: Option<Version>,
    ) -> Result<bool, Stop> {
        match self.server {
            Server::Cluster(_) | Server::Local(_) => Ok(self.watch(name).await? == version),
            Server::Remote(_) => {
                let ended = self.read(&[redis::cmd("MULTI"), redis::cmd("EXEC")]).await?.pop();
                Ok(parse::<Option<()>>(ended)?.is_some())
            }
        }
    }
}

impl Scan<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Word>>, Stop> {
        let Some(cursor) = self.cursor else { return Ok(None) };
        let scan = command("SCAN", (cursor, "MATCH", self.pattern, "COUNT", SCAN_KEYS));
        let (next, mut names): (u64, Vec<Word>) = self.database.ask(scan).await?;
        self.cursor = Some(next).filter(|next| *next != 0);
        names.retain(|name| !name.starts_with(TEMPORARY.as_bytes()));
        names.sort_unstable();
        names.dedup();
        Ok(Some(names))
    }
}

impl Answer {
    /// Takes the replies of the next commands, and fails if any is an error.
    pub(super) fn take(&mut self, count: usize) -> Result<Vec<Value>, Stop> {
        let replies = Vec::from_iter((0..count).map(|_| self.replies.next()));
        replies.into_iter().map(parse).collect()
    }
}

/// A name that no key has.
pub(super) fn temporary_name() -> Word {
    format!("{TEMPORARY}{:016x}", RandomState::new().hash_one(0)).into()
}

/// Whether a [`Scan`] with this pattern returns the name.
pub fn is_match(pattern: &str, name: &[u8]) -> bool {
    let matches = || ringfort_redis::glob::matches(pattern.as_bytes(), name, |_| Ok(()));
    !name.starts_with(TEMPORARY.as_bytes()) && (pattern == "*" || matches!(matches(), Ok(true)))
}
