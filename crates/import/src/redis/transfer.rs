//! Sets up an import or an export: connects to both servers, and decides which databases are copied.

use std::collections::BTreeSet;

use ringfort_request::redis::keys::{self, DATABASES};

use super::extra::Policy;
use super::key::{Stop, Word, command};
use super::record::{LeftOut, Origin, Record};
use super::report::{Direction, Report};
use super::server::{
    Address, Credentials, Database, Pair, Remote, Server, caches, field, temporary_name,
};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::host::Host;

/// What is copied, and what happens to the keys of the target.
pub struct Options {
    pub direction: Direction,
    /// The only database of the source that is copied, and its number in the target.
    pub only: Option<(u32, u32)>,
    /// Only keys that match this pattern of `SCAN` are copied, compared and deleted.
    pub pattern: Option<String>,
    pub replaces: bool,
    pub deletes_extra: bool,
    /// Whether an import will follow the changes of its source.
    pub follows: bool,
    /// Whether an import forgets the other sources of its databases.
    pub is_only_source: bool,
    /// Whether the libraries of functions are left out. A pattern leaves them out too.
    pub omits_functions: bool,
}

/// An import or an export that is connected to both servers.
pub struct Transfer {
    pub(super) options: Options,
    pub(super) remote: Remote,
    pub(super) cluster: Cluster,
}

/// Refuses the number of a database that Ringfort does not have. The message advises `flag`.
pub fn existing(database: u32, flag: &str) -> Result<u32, Error> {
    Some(database).filter(|it| *it < DATABASES).ok_or_else(|| {
        Error::Invalid(format!(
            "Ringfort has no database {database}: copy the databases one by one, and give this one a number below {DATABASES} with {flag}"
        ))
    })
}

impl Transfer {
    /// Checks the user's permissions in the cluster, and then asks for the credentials and connects to the address.
    pub async fn connect(
        cluster: Cluster,
        address: &Address,
        credentials: impl FnOnce() -> Result<Credentials, Error>,
        options: Options,
    ) -> Result<Self, Error> {
        let Options { direction, only, follows, .. } = options;
        let database = |number| Database { server: Server::Cluster(&cluster), number };
        if direction == Direction::Import {
            database(only.map_or(0, |it| it.1)).check_writable().await?;
        } else {
            for number in only.map_or(0..DATABASES, |it| it.0..it.0 + 1) {
                // `SCAN` silently omits the keys that the user may not read. This fails without a grant on the whole database.
                match database(number).read_each("EXISTS", &[Vec::new()]).await {
                    Err(stop) if number > 0 && only.is_none() => {
                        return Err(Error::UnreadableDatabase(Box::new(stop.into())));
                    }
                    read => read?,
                };
            }
        }
        let remote = Remote::connect(address, credentials()?)?;
        if direction == Direction::Import
            && remote.is_ringfort
            && (follows || options.pattern.is_none())
        {
            return Err(remote.refusal(
                "is a node of Ringfort. The URL names the Redis server to copy, and --endpoint names Ringfort. To copy keys between databases of Ringfort, give --match, and leave out --follow",
            ));
        }
        Ok(Self { options, remote, cluster })
    }

    pub(super) fn host(&self) -> &dyn Host {
        &*self.cluster.host
    }

    pub(super) fn pattern(&self) -> &str {
        self.options.pattern.as_deref().unwrap_or("*")
    }

    /// The databases of the source that have keys, and the number of keys to copy if that is known.
    pub(super) async fn filled(&self) -> Result<(BTreeSet<u32>, Option<u64>), Stop> {
        let found = self.servers().0.databases(self.options.only.map(|it| it.0)).await?;
        let total = found.iter().map(|it| it.1).sum::<Option<u64>>();
        Ok((found.iter().map(|it| it.0).collect(), total.filter(|_| self.pattern() == "*")))
    }

    /// The databases of the source that count even if they are empty, because the target may have keys that they have lost.
    pub(super) async fn known(&self) -> Result<Vec<u32>, Stop> {
        let mut known = Vec::from_iter(self.options.only.map(|it| it.0));
        if self.options.only.is_some() {
            return Ok(known);
        }
        for number in 0..DATABASES {
            if !self.remote.try_select(number)? {
                break;
            }
            let record = Record::load(&self.cluster, number).await?;
            let is_known = |record: Record| match self.options.direction {
                Direction::Import => record.has(&self.origin(number)),
                Direction::Export => record.sources.iter().any(|it| it.database == number),
            };
            // Without the record, only the database that the user is known to have a grant for can be examined.
            if record.map_or(number == 0, is_known) {
                known.push(number);
            }
        }
        Ok(known)
    }

    /// Finds the target of a database of the source, and refuses a target that cannot take the keys.
    pub(super) async fn pair(&self, number: u32) -> Result<Pair<'_>, Stop> {
        let (source, target) = self.servers();
        let source = Database { server: source, number };
        let number = self.options.only.map_or_else(|| existing(number, "--into"), |it| Ok(it.1))?;
        let target = Database { server: target, number };
        if self.options.direction == Direction::Export && !self.remote.try_select(number)? {
            let why =
                format!("has no database {number}: export the databases one by one with --from");
            return Err(self.remote.refusal(&why).into());
        }
        if self.remote.is_ringfort {
            // Addresses cannot tell whether two nodes belong to one cluster.
            let probe = temporary_name();
            target.run(|| vec![command("SET", (&probe, "", "EX", 600))]).await?.take(1)?;
            let is_same = source.ask(command("EXISTS", &probe)).await?;
            target.delete(&[probe]).await?;
            if is_same {
                return Err(Error::Invalid(
                    "the source and the target are the same database".into(),
                )
                .into());
            }
        }
        Ok(Pair { source, target })
    }

    /// Records the source of an import, before any key is written. Returns what becomes of extra keys.
    pub(super) async fn begin(&self, Pair { source, target }: Pair<'_>) -> Result<Policy, Stop> {
        let deletes = self.options.deletes_extra;
        let mut policy = Policy { deletes, is_strict: true, ..Policy::default() };
        if self.options.direction == Direction::Export {
            let record = Record::load(&self.cluster, source.number).await?;
            let is_native = record.as_ref().is_some_and(|it| it.sources.is_empty());
            let imports = record.unwrap_or_default().into_imports(&self.origin(target.number));
            if !is_native && self.options.pattern.is_none() {
                let known = imports.iter().filter(|it| it.left_out.is_complete());
                policy.imported = Some(known.map(|it| it.pattern.clone()).collect());
            }
            policy.left_out.extend(imports.into_iter().map(|it| it.left_out));
            return Ok(policy);
        }
        let (origin, number) = (self.origin(source.number), target.number);
        policy.caches = self.caches(number).await?;
        let is_alone = self.options.is_only_source || target.is_empty().await?;
        if let Some(old) = Record::load(&self.cluster, number).await? {
            let mut new = if is_alone { Record::default() } else { old.clone() };
            new.add(&origin);
            if new == old || new.store(&self.cluster, number).await? {
                policy.is_strict &= deletes || self.options.is_only_source || old.has(&origin);
                return Ok(Policy { protected: new.other_patterns(&origin), ..policy });
            }
        }
        // Any key may then be from this source, or from another source.
        self.host().notice(&format!(
                "the source is not recorded, because you may not read and write the key {{redis{number}}}~i"
            ),
        );
        policy.protected.extend((!is_alone).then(|| "*".into()));
        Ok(policy)
    }

    /// Records the keys that an import has left out, so that an export does not delete their only copies.
    pub(super) async fn end(
        &self,
        Pair { source, target }: Pair<'_>,
        report: &Report,
    ) -> Result<(), Error> {
        if self.options.direction == Direction::Import
            && let Some(old) = Record::load(&self.cluster, target.number).await?
        {
            let keys = report.not_copied.keys().filter(|key| key.0 == source.number);
            let mut new = old.clone();
            new.add(&self.origin(source.number)).left_out = LeftOut::of(keys.map(|key| &key.1[..]));
            if new != old {
                new.store(&self.cluster, target.number).await?;
            }
        }
        Ok(())
    }

    /// Names the databases in which the target of an export has keys that the export does not look at.
    pub(super) async fn name_skipped(&self, copied: &BTreeSet<u32>) -> Result<(), Stop> {
        if self.options.direction == Direction::Export && self.options.only.is_none() {
            let filled = self.servers().1.databases(None).await?;
            for (number, _) in filled.iter().filter(|it| !copied.contains(&it.0)) {
                self.host().notice(&format!(
                        "the target's database {number} is left alone, because Ringfort has no keys for it. To include it, export again with a URL that ends with /{number}"
                    ),
                );
            }
        }
        Ok(())
    }

    /// The number of keys that the target of an export has evicted since its start.
    pub(super) fn evictions(&self) -> Result<Option<u64>, Error> {
        if self.options.direction == Direction::Import {
            return Ok(None);
        }
        let info: String = self.remote.call(command("INFO", "stats"))?;
        Ok(field(&info, "evicted_keys").and_then(|count| count.parse().ok()))
    }

    /// Warns of each cache in a database, and returns the prefixes of the names that the caches cover.
    async fn caches(&self, database: u32) -> Result<Vec<Word>, Error> {
        let (names, mut prefixes) = (keys::key(database, b""), Vec::new());
        for cache in caches(&self.cluster, database).await? {
            self.host().warn_of_cache(&cache);
            prefixes.push(cache.prefix.as_bytes().get(names.len()..).unwrap_or_default().into());
        }
        Ok(prefixes)
    }

    /// The source and the target.
    pub(super) fn servers(&self) -> (Server<'_>, Server<'_>) {
        let (cluster, remote) = (Server::Cluster(&self.cluster), Server::Remote(&self.remote));
        match self.options.direction {
            Direction::Import => (remote, cluster),
            Direction::Export => (cluster, remote),
        }
    }

    fn origin(&self, database: u32) -> Origin {
        let (address, run_id) = (self.remote.address.clone(), self.remote.run_id.clone());
        Origin {
            address,
            run_id,
            database,
            pattern: self.pattern().into(),
            left_out: LeftOut::default(),
        }
    }
}
