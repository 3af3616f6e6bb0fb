//! Sets up an import or an export: connects to both servers, and decides which databases are copied.

use std::collections::BTreeSet;

use indicatif::ProgressBar;
use ringfort_request::redis::keys::{self, DATABASES};

use super::extra::Policy;
use super::key::{Stop, command};
use super::record::{LeftOut, Origin, Record};
use super::report::{Direction, Report, notice};
use super::server::{Address, Cluster, Database, Pair, Remote, Server, field, temporary_name};
use super::{follow, walk};
use crate::arguments::redis::{ExportArguments, ImportArguments, RedisCommand, TransferArguments};
use crate::commands::progress::Progress;
use crate::commands::quota;
use crate::exit::{Exit, Failure};
use crate::output::Format;

pub(super) struct Transfer<'a> {
    pub(super) direction: Direction,
    pub(super) arguments: &'a TransferArguments,
    pub(super) remote: Remote,
    cluster: Cluster<'a>,
    /// The only database of the source that is copied, and its number in the target.
    only: Option<(u32, u32)>,
    is_only_source: bool,
}

pub(crate) async fn run(command: &RedisCommand) -> Result<Exit, Failure> {
    let (ended, arguments) = match command {
        RedisCommand::Import(arguments) => (Box::pin(import(arguments)).await, &arguments.transfer),
        RedisCommand::Export(arguments) => (Box::pin(export(arguments)).await, &arguments.transfer),
    };
    ended.map_err(|failure| failure.in_format(arguments.connection.output))
}

async fn import(import: &ImportArguments) -> Result<Exit, Failure> {
    let (address, arguments) = (Address::parse(&import.url, "source")?, &import.transfer);
    refuse_empty_database(&import.url, &address, arguments, import.follow)?;
    let only = chosen(&address, import.into, "--into")?;
    let cluster = Cluster::new(arguments)?;
    let first = Database { server: Server::Cluster(&cluster), number: only.map_or(0, |it| it.1) };
    // This changes nothing, but fails if the cluster or the user's permissions allow no import.
    first.run(|| vec![command("GETDEL", temporary_name())]).await?;
    let remote = Remote::connect(&address, &import.credentials())?;
    if remote.is_ringfort && (import.follow || arguments.pattern.is_none()) {
        return Err(remote.refusal(
            "is a node of Ringfort. The URL names the Redis server to copy, and --endpoint names Ringfort. To copy keys between databases of Ringfort, give --match, and leave out --follow",
        ));
    }
    let (direction, is_only_source) = (Direction::Import, import.only_source);
    let transfer = Transfer { direction, arguments, remote, cluster, only, is_only_source };
    if import.follow { follow::run(&transfer).await } else { walk::run(&transfer).await }
}

async fn export(export: &ExportArguments) -> Result<Exit, Failure> {
    let (address, arguments) = (Address::parse(&export.url, "target")?, &export.transfer);
    refuse_empty_database(&export.url, &address, arguments, false)?;
    let only = chosen(&address, export.from, "--from")?.map(|(remote, own)| (own, remote));
    let cluster = Cluster::new(arguments)?;
    for number in only.map_or(0..DATABASES, |it| it.0..it.0 + 1) {
        let database = Database { server: Server::Cluster(&cluster), number };
        // `SCAN` silently omits the keys that the user may not read. This fails without a grant on the whole database.
        if let Err(stop) = database.read_each("EXISTS", &[Vec::new()]).await {
            let advice = "An export of all databases has to read each of them. To export one database, end the URL with its number, such as /0";
            let failure = Failure::from(stop);
            return Err(if number > 0 && only.is_none() {
                failure.with_advice(advice)
            } else {
                failure
            });
        }
    }
    let (direction, remote) =
        (Direction::Export, Remote::connect(&address, &export.credentials())?);
    walk::run(&Transfer { direction, arguments, remote, cluster, only, is_only_source: true }).await
}

/// A variable that is not set after the slash must not turn the overwriting of one database into that of all databases.
fn refuse_empty_database(
    url: &str,
    address: &Address,
    arguments: &TransferArguments,
    follows: bool,
) -> Result<(), Failure> {
    let overwrites = arguments.replace || arguments.delete_extra || follows;
    if overwrites && address.database.is_none() && url.ends_with('/') {
        return Err(Failure::usage(
            "the URL ends with a slash, but names no database. Add the number of a database, or remove the slash to overwrite keys in all databases",
        ));
    }
    Ok(())
}

/// The database of the URL, and its number in Ringfort.
fn chosen(address: &Address, own: Option<u8>, flag: &str) -> Result<Option<(u32, u32)>, Failure> {
    match (address.database, own) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Failure::usage(format_args!(
            "{flag} needs a URL that ends with one database, such as /0"
        ))),
        (Some(number), _) => Ok(Some((number, existing(own.map_or(number, u32::from), flag)?))),
    }
}

fn existing(database: u32, flag: &str) -> Result<u32, Failure> {
    Some(database).filter(|it| *it < DATABASES).ok_or_else(|| {
        Failure::usage(format_args!(
            "Ringfort has no database {database}: copy the databases one by one, and give this one a number below {DATABASES} with {flag}"
        ))
    })
}

impl Transfer<'_> {
    pub(super) fn format(&self) -> Format {
        self.arguments.connection.output
    }

    pub(super) fn pattern(&self) -> &str {
        self.arguments.pattern.as_deref().unwrap_or("*")
    }

    pub(super) fn bar(&self, verb: &str, total: Option<u64>) -> ProgressBar {
        let bar = Progress::new(self.format()).keys(verb, total);
        self.cluster.retries.set_bar(bar.clone());
        bar
    }

    /// The databases of the source that have keys, and the number of keys to copy if that is known.
    pub(super) async fn filled(&self) -> Result<(BTreeSet<u32>, Option<u64>), Stop> {
        let found = self.servers().0.databases(self.only.map(|it| it.0)).await?;
        let total = found.iter().map(|it| it.1).sum::<Option<u64>>();
        Ok((found.iter().map(|it| it.0).collect(), total.filter(|_| self.pattern() == "*")))
    }

    /// The databases of the source that count even if they are empty, because the target may have keys that they have lost.
    pub(super) async fn known(&self) -> Result<Vec<u32>, Stop> {
        let mut known = Vec::from_iter(self.only.map(|it| it.0));
        if self.only.is_some() {
            return Ok(known);
        }
        for number in 0..DATABASES {
            if !self.remote.try_select(number)? {
                break;
            }
            let record = Record::load(&self.cluster, number).await?;
            let is_known = |record: Record| match self.direction {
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
        let number = self.only.map_or_else(|| existing(number, "--into"), |it| Ok(it.1))?;
        let target = Database { server: target, number };
        if self.direction == Direction::Export && !self.remote.try_select(number)? {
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
                return Err(
                    Failure::usage("the source and the target are the same database").into()
                );
            }
        }
        Ok(Pair { source, target })
    }

    /// Records the source of an import, before any key is written. Returns what becomes of extra keys.
    pub(super) async fn begin(&self, Pair { source, target }: Pair<'_>) -> Result<Policy, Stop> {
        let deletes = self.arguments.delete_extra;
        let mut policy = Policy { deletes, is_strict: true, ..Policy::default() };
        if self.direction == Direction::Export {
            let record = Record::load(&self.cluster, source.number).await?;
            let is_native = record.as_ref().is_some_and(|it| it.sources.is_empty());
            let imports = record.unwrap_or_default().into_imports(&self.origin(target.number));
            if !is_native && self.arguments.pattern.is_none() {
                let known = imports.iter().filter(|it| it.left_out.is_complete());
                policy.imported = Some(known.map(|it| it.pattern.clone()).collect());
            }
            policy.left_out.extend(imports.into_iter().map(|it| it.left_out));
            return Ok(policy);
        }
        let (origin, number) = (self.origin(source.number), target.number);
        self.warn_of_caches(number).await?;
        let is_alone = self.is_only_source || target.is_empty().await?;
        if let Some(old) = Record::load(&self.cluster, number).await? {
            let mut new = if is_alone { Record::default() } else { old.clone() };
            new.add(&origin);
            if new == old || new.store(&self.cluster, number).await? {
                policy.is_strict &= deletes || self.is_only_source || old.has(&origin);
                return Ok(Policy { protected: new.other_patterns(&origin), ..policy });
            }
        }
        // Any key may then be from this source, or from another source.
        notice(
            self.format(),
            &format!(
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
    ) -> Result<(), Failure> {
        if self.direction == Direction::Import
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
        if self.direction == Direction::Export && self.only.is_none() {
            let filled = self.servers().1.databases(None).await?;
            for (number, _) in filled.iter().filter(|it| !copied.contains(&it.0)) {
                notice(
                    self.format(),
                    &format!(
                        "the target's database {number} is left alone, because Ringfort has no keys for it. To include it, export again with a URL that ends with /{number}"
                    ),
                );
            }
        }
        Ok(())
    }

    /// The number of keys that the target of an export has evicted since its start.
    pub(super) fn evictions(&self) -> Result<Option<u64>, Failure> {
        if self.direction == Direction::Import {
            return Ok(None);
        }
        let info: String = self.remote.call(command("INFO", "stats"))?;
        Ok(field(&info, "evicted_keys").and_then(|count| count.parse().ok()))
    }

    async fn warn_of_caches(&self, database: u32) -> Result<(), Failure> {
        let caches = self.cluster.call(quota::caches).await;
        let database = keys::key(database, b"");
        for cache in caches.map_err(|error| self.cluster.failure(&error))?.0 {
            let prefix = cache.prefix.as_bytes();
            if prefix.starts_with(&database) || database.starts_with(prefix) {
                notice(self.format(), &quota::import_warning(&cache));
            }
        }
        Ok(())
    }

    /// The source and the target.
    fn servers(&self) -> (Server<'_>, Server<'_>) {
        let (cluster, remote) = (Server::Cluster(&self.cluster), Server::Remote(&self.remote));
        match self.direction {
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
