//! The two passes over the keys of the source: the copy, and the comparison.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::extra::{self, Policy};
use super::key::{ATTEMPTS, CONCURRENT_STREAMS, Key, Stop, Word, runs};
use super::read::Pieces;
use super::report::{Done, Report};
use super::server::Pair;
use super::transfer::Transfer;
use super::{check, compare, copy, libraries, read};
use crate::error::Error;
use crate::host::Host;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Copy { replaces: bool },
    Compare,
}

/// Copies all keys, and compares them with their copies.
pub async fn transfer_once(transfer: &Transfer) -> Result<Report, Error> {
    let (mut numbers, total) = transfer.filled().await?;
    numbers.extend(transfer.known().await?);
    transfer.name_skipped(&numbers).await?;
    let (mut pairs, mut policies) = (Vec::new(), Vec::new());
    for number in numbers {
        pairs.push(transfer.pair(number).await?);
    }
    check::before_import(transfer).await?;
    libraries::copy(transfer, &mut libraries::Libraries::new()).await?;
    for pair in &pairs {
        policies.push(transfer.begin(*pair).await?);
    }
    let (direction, host) = (transfer.options.direction, transfer.host());
    let (mut report, verb) = (Report::new(direction), direction.verb());
    let evictions = transfer.evictions()?;
    let copy = Pass::Copy { replaces: transfer.options.replaces };
    for (pass, name) in [(copy, &*format!("{verb}ing")), (Pass::Compare, "comparing")] {
        host.begin_pass(name, total);
        for (&pair, policy) in pairs.iter().zip(&policies) {
            let walk = Walk { pass, pair, policy, host, report: &mut report };
            let walked = Box::pin(walk.run(transfer.pattern())).await;
            walked.map_err(|error| Error::Stopped {
                verb,
                copied: report.copied,
                source: error.into(),
            })?;
        }
        host.end_pass();
    }
    for pair in pairs {
        transfer.end(pair, &report).await?;
    }
    if transfer.evictions()? > evictions {
        report.remedy = Some("The target has evicted keys. Raise its maxmemory, and export again.");
    }
    Ok(report)
}

/// Copies all keys of a database into a target that is in use, so nothing is compared or deleted.
pub(super) async fn copy_only(
    pair: Pair<'_>,
    host: &dyn Host,
    replaces: bool,
    report: &mut Report,
) -> Result<(), Error> {
    let (pass, policy) = (Pass::Copy { replaces }, &Policy::default());
    Box::pin(Walk { pass, pair, policy, host, report }.run("*")).await
}

/// One pass over one database of the source.
struct Walk<'a> {
    pass: Pass,
    pair: Pair<'a>,
    policy: &'a Policy,
    host: &'a dyn Host,
    report: &'a mut Report,
}

impl Walk<'_> {
    async fn run(mut self, pattern: &str) -> Result<(), Error> {
        let mut scan = self.pair.source.scan(pattern);
        while let Some(names) = scan.next().await? {
            let names = self.select(names).await?;
            for name in self.visit_small(names).await? {
                self.visit_alone(name).await?;
                self.host.advance(1);
            }
        }
        if self.pass == Pass::Compare {
            let mut scan = self.pair.target.scan(pattern);
            while let Some(names) = scan.next().await? {
                let names = extra::among(self.pair, names).await?;
                self.report.extra.settle(self.pair, self.policy, names).await?;
            }
        }
        Ok(())
    }

    /// The names that this pass has to read.
    async fn select(&mut self, mut names: Vec<Word>) -> Result<Vec<Word>, Error> {
        let scanned = names.len();
        if self.pass == (Pass::Copy { replaces: false }) {
            names = copy::absent(self.pair.target, names).await?;
            self.report.count(Done::Kept, scanned - names.len());
        }
        names.retain(|name| {
            !self.report.not_copied.contains_key(&(self.pair.source.number, name.clone()))
        });
        let evicted = self.evicted(&names).await?;
        names.retain(|name| !evicted.contains(name));
        self.report.count(Done::Evicted, evicted.len());
        self.host.advance((scanned - names.len()) as u64);
        Ok(names)
    }

    /// Those of the names that a comparison skips, because a cache has evicted their copies.
    async fn evicted(&self, names: &[Word]) -> Result<BTreeSet<Word>, Stop> {
        let cached =
            names.iter().filter(|it| self.pass == Pass::Compare && self.policy.is_cached(it));
        copy::absent(self.pair.target, cached.cloned().collect()).await.map(BTreeSet::from_iter)
    }

    /// Returns the names that remain: those of large keys, and of keys with any problem.
    async fn visit_small(&mut self, names: Vec<Word>) -> Result<BTreeSet<Word>, Error> {
        let described = read::describe(self.pair.source, &names).await?.into_iter().flatten();
        let (small, mut streams): (Vec<_>, Vec<_>) = described.partition(Key::is_small);
        streams.retain(Key::is_short_stream);
        let mut remaining = BTreeSet::from_iter(names);
        for keys in runs(&small, |key| key.bytes + key.name.len()) {
            let keys = read::small(self.pair.source, keys).await?;
            let results = match self.pass {
                Pass::Copy { replaces } => copy::small(self.pair.target, &keys, replaces).await,
                Pass::Compare => compare::small(self.pair.target, &keys).await,
            };
            if let Err(Stop::Fatal(failure)) = results {
                return Err(failure);
            }
            for ((key, _), done) in keys.iter().zip(results.unwrap_or_default()) {
                if let Some(done) = done.filter(|_| remaining.remove(&key.name)) {
                    self.report.count(done, 1);
                    self.host.advance(1);
                }
            }
        }
        for keys in streams.chunks(CONCURRENT_STREAMS) {
            // The streams share a connection, so they cannot use `WATCH`. Their states are compared instead.
            let visits =
                keys.iter().map(|key| self.visit(Pieces::unwatched(self.pair.source, key.clone())));
            for (key, result) in keys.iter().zip(join_all(visits).await) {
                match result {
                    Ok(done) if remaining.remove(&key.name) => {
                        self.report.count(done, 1);
                        self.host.advance(1);
                    }
                    Err(Stop::Fatal(failure)) => return Err(failure),
                    _ => {}
                }
            }
        }
        Ok(remaining)
    }

    async fn visit(&self, pieces: Pieces<'_>) -> Result<Done, Stop> {
        match self.pass {
            Pass::Copy { replaces } => copy::alone(self.pair, pieces, replaces).await,
            Pass::Compare => compare::alone(self.pair, pieces).await,
        }
    }

    async fn visit_alone(&mut self, name: Word) -> Result<(), Error> {
        let mut attempts = 0;
        let reason = loop {
            attempts += 1;
            let result =
                async { self.visit(Pieces::open(self.pair.source, &name).await?).await }.await;
            match result.map(|done| self.report.count(done, 1)) {
                Ok(()) | Err(Stop::Gone) => return Ok(()),
                Err(Stop::Retry(_)) if attempts < ATTEMPTS => {}
                Err(Stop::Retry(reason)) => break reason.into(),
                Err(Stop::Problem(reason) | Stop::TooLarge(reason)) => break reason,
                Err(stop) => return Err(stop.into()),
            }
        };
        if !self.evicted(std::slice::from_ref(&name)).await?.is_empty() {
            self.report.count(Done::Evicted, 1);
            return Ok(());
        }
        let problems = match self.pass {
            Pass::Copy { .. } => &mut self.report.not_copied,
            Pass::Compare => &mut self.report.different,
        };
        problems.insert((self.pair.source.number, name), reason);
        Ok(())
    }
}
