//! Takes a pager to the version of its tree that a command has found in the database.

use ringfort_request::redis::Obstacle;
use ringfort_request::redis::keys::Pages;

use super::{Pager, REPLAY_WORK};
use crate::collection::fetching::FETCHES_MAX;
use crate::collection::journal::{DESCRIPTOR, Journal, Replay};
use crate::collection::stored::{self, ROOT, Root};
use crate::collection::versions::Version;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::guard::TreeGuard;
use crate::program_limits::nanos;

impl Pager {
    /// Opens the tree with these pages, which this key has to hold. `is_kept`: the next attempt of the command gets this pager again.
    #[inline]
    pub(in crate::collection) fn open(
        &mut self,
        db: &mut Db<'_>,
        (owner, pages): (&[u8], Pages),
        is_kept: bool,
    ) -> Result<()> {
        let has_journal = self.versions.has_journal || self.replay.is_some();
        let journal = if has_journal { Journal::read(db, pages)? } else { None };
        let compares = db.leader.has(TreeGuard::OpenTreesFollowTheirKeys);
        let is_wanted =
            |it: &Version| it.pages == Some(pages) && it.journal == journal || !compares;
        if *self.owner == *owner {
            if let Some(version) = self.versions.seek(&mut self.slots, is_wanted) {
                self.version = version;
                return Ok(());
            } else if self.replay.is_some() && is_wanted(&self.version) {
                return self.read_tree(db, is_kept);
            }
        }
        self.open_anew(db, (owner, pages), journal, is_kept)
    }

    #[inline(never)]
    fn open_anew(
        &mut self,
        db: &mut Db<'_>,
        (owner, pages): (&[u8], Pages),
        journal: Option<Journal>,
        is_kept: bool,
    ) -> Result<()> {
        let version = Version { pages: Some(pages), journal, ..Version::default() };
        let replay = journal.map(|_| Replay::default());
        *self = Self { owner: owner.into(), version, replay, ..Self::default() };
        match self.read_tree(db, is_kept) {
            // Most trees have no journal, so the descriptor is read only if the root page has another checksum.
            Err(error @ Error::Failed(_)) if journal.is_none() => {
                let journal = Journal::read(db, pages)?.ok_or(error)?;
                self.open_anew(db, (owner, pages), Some(journal), is_kept)
            }
            result => result,
        }
    }

    /// Reads the rest of the journal, and the root page. After an obstacle, the next attempt continues.
    fn read_tree(&mut self, db: &mut Db<'_>, is_kept: bool) -> Result<()> {
        let result = self.read_journal(db, is_kept).and_then(|()| self.read_root(db));
        if matches!(result, Ok(()) | Err(Error::Failed(_))) {
            self.replay = None;
        }
        result
    }

    fn read_journal(&mut self, db: &mut Db<'_>, is_kept: bool) -> Result<()> {
        let (Version { pages: Some(Pages { id, .. }), journal: Some(journal), .. }, Some(replay)) =
            (self.version, &mut self.replay)
        else {
            return Ok(());
        };
        // The next attempt would not find a version that this round has written.
        let may_yield = is_kept && !db.is_long() && !db.has_written_page((id, DESCRIPTOR));
        replay.is_trusted = !db.leader.has(TreeGuard::JournalsAreChecked);
        let slice_end = db.work().saturating_add(nanos(db.leader.limits.slice));
        for (count, number) in replay.upcoming(&journal).enumerate() {
            if count > 0 && may_yield && db.work() >= slice_end {
                return Err(Obstacle::Replay.into());
            } else if !db.prefetch_page((id, number)) {
                replay
                    .upcoming(&journal)
                    .take(FETCHES_MAX)
                    .for_each(|it| _ = db.prefetch_page((id, it)));
            }
            let value = match db.get_page((id, number)) {
                // An attempt that has made progress must not count as one that only waited for the disk.
                Err(Error::Obstacle(Obstacle::Fetch)) if count > 0 && may_yield => {
                    return Err(Obstacle::Replay.into());
                }
                value => value?.ok_or(Error::DAMAGED)?,
            };
            let before = self.slots.census().bytes;
            replay.add(&journal, &value, &mut self.slots)?;
            db.release_read(value.len());
            db.running.held_bytes += self.slots.census().bytes.saturating_sub(before);
            db.spend(REPLAY_WORK * value.len() as u64)?;
        }
        Ok(())
    }

    fn read_root(&mut self, db: &mut Db<'_>) -> Result<()> {
        let Version { pages, journal, .. } = self.version;
        let checksum = journal.map(|it| it.root_checksum).or(pages.map(|it| it.checksum));
        let (value, stored) = self.read_value(db, ROOT, checksum.ok_or(Error::DAMAGED)?)?;
        let root =
            Root::decode(&value).filter(|it| *it.owner == *self.owner).ok_or(Error::DAMAGED)?;
        let slot = self.slots.complete(ROOT, stored::parse(Some(root.content))?, stored)?;
        self.version.elements = slot.page.check(root.last_number)?;
        self.version.last_number = root.last_number;
        self.slots.swap(ROOT, Some(slot));
        self.versions.add(self.version);
        Ok(())
    }
}
