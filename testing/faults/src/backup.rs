//! A continuous backup, and what its restores have to contain.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ringfort_check::Event;
use ringfort_testkit::{Process, Signal};
use tempfile::TempDir;

use crate::Violation;
use crate::caller::{Caller, State};
use crate::contents::{Contents, RESTORED, redis_prefix_of};
use crate::operator::{TIMEOUT, eventually};
use crate::site::{ENTRIES, Site};
use crate::workloads::bank;

pub(crate) struct Backup {
    process: Process,
    directory: TempDir,
    /// Its first point is before this time.
    began: Instant,
    /// And after this one.
    asked: Instant,
}

/// A backup that has ended.
pub(crate) struct Archive {
    backup: Backup,
    prefix: String,
    /// What the last point has below that prefix.
    pub(crate) contents: Contents,
}

impl Backup {
    pub(crate) fn start(site: &Site) -> Result<Self> {
        let (asked, directory) = (Instant::now(), TempDir::new()?);
        let target = directory.path().display();
        let line =
            format!("backup create {target}/ --continuous --point-every 500ms --retry-for 5m");
        let process = Process::start(site.command(ENTRIES, &line), &directory.path().join("log"))?;
        eventually("a full backup", || site.run(0..0, &format!("backup verify {target}/")))
            .with_context(|| process.log_tail())?;
        Ok(Self { process, directory, began: Instant::now(), asked })
    }

    /// Ends the backup, and checks that its last point has these contents.
    pub(crate) fn finish(
        mut self,
        site: &Site,
        prefix: &str,
        contents: Contents,
    ) -> Result<Archive> {
        self.process.signal(Signal::INT)?;
        let status = self.process.wait(TIMEOUT)?;
        let log = self.process.log_tail();
        ensure!(status.success(), "the backup has ended with {status}: {log}");
        let archive = Archive { backup: self, prefix: prefix.to_owned(), contents };
        archive.restore(site, "")?;
        archive.contents.require_at(site, RESTORED).context("the last point").context(log)?;
        Ok(archive)
    }
}

impl Archive {
    /// The command that restores from this backup.
    pub(crate) fn command(&self, options: &str) -> String {
        format!("backup restore {}/ --yes {options}", self.backup.directory.path().display())
    }

    /// The options that restore the keys and streams, and those that restore the Redis database if the backup has one.
    pub(crate) fn ranges(&self) -> Vec<String> {
        let range = |from: &str, into: &str| format!("--prefix {from} --into {into} --replace");
        let mut ranges = vec![range(&self.prefix, RESTORED)];
        if !self.contents.redis.journal.is_empty() {
            ranges.push(range(&redis_prefix_of(&self.prefix), &redis_prefix_of(RESTORED)));
        }
        ranges
    }

    fn restore(&self, site: &Site, point: &str) -> Result<()> {
        let restore =
            |range| site.run(ENTRIES, &self.command(&format!("{range} {point}"))).map(drop);
        self.ranges().into_iter().try_for_each(restore)
    }

    /// Restores a random point. It has to be a moment of the transfers, and of the Redis edits.
    pub(crate) fn check_earlier_point(
        &self,
        site: &Site,
        caller: &mut Caller,
        history: &[Event],
    ) -> Result<()> {
        let ago_ms = 1 + caller.random.below(self.backup.began.elapsed().as_millis().try_into()?);
        self.restore(site, &format!("--at {ago_ms}ms"))?;
        let within_us = caller.us_of(self.backup.asked)..caller.now_us() - ago_ms * 1000;
        let earlier = Contents::read(site, RESTORED)?;
        let state = State::from_iter(
            earlier.values.into_iter().map(|(key, value)| (self.prefix.clone() + &key, (value, 0))),
        );
        let check = || {
            let is_beginning = self.contents.redis.journal.starts_with(&earlier.redis.journal);
            ensure!(is_beginning, "the Redis edits are not the first edits of the round");
            bank::audit(&state, &self.prefix, history, within_us)
        };
        check().context("an earlier point").context(Violation)
    }
}
