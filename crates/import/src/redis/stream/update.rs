//! Brings a stream of the target from an earlier state of the source's stream, or from nothing, to the present state.
//!
//! `XCLAIM FORCE` creates a pending entry only while the stream has that entry. So entries are added first, with a placeholder for each
//! pending entry that the source has deleted. The groups follow, and entries are removed last.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Cmd, Value};

use super::state::{Entries, Group, Head, Id, Pending, State};
use crate::redis::key::{Element, Key, Stop, Word, command, send_halves, send_runs};
use crate::redis::server::Database;
use crate::redis::writer::Writer;

/// A delivery time that differs by less is not written again, because two readings of the same time differ too.
const DELIVERY_TOLERANCE_MS: u64 = 2000;
/// So many of the oldest entries are compared, to notice that another stream has taken the name.
const COMPARED_ENTRIES: usize = 2000;

pub(in crate::redis) struct Update<'a> {
    pub(in crate::redis) source: Database<'a>,
    pub(in crate::redis) key: &'a Key,
    pub(in crate::redis) writer: Writer<'a>,
    pub(in crate::redis) new: &'a State,
}

impl Update<'_> {
    /// Returns false if the new state cannot be reached from `old`, so that the stream has to be copied from the start.
    pub(in crate::redis) async fn run(&self, old: Option<&State>) -> Result<bool, Stop> {
        let (name, new, empty) = (self.writer.name, &self.new.head, State::default());
        self.check_pending_ids().await?;
        if let Some(old) = old {
            if old.head.last > new.last || !self.has_same_newest_entry().await? {
                return Ok(false);
            }
        } else {
            let create = command("XADD", (name, "MAXLEN", 0, "0-1", "", ""));
            self.writer.send(vec![create, command("XSETID", (name, Id::MIN))]).await?;
        }
        let (is_new, old) = (old.is_none(), old.unwrap_or(&empty));
        self.append(old.head.last).await?;
        let gone = old.groups.keys().filter(|group| !self.new.groups.contains_key(*group));
        self.send_each(gone, |group| command("XGROUP", ("DESTROY", name, group))).await?;
        for (group, state) in &self.new.groups {
            if !self.update_group(group, old.groups.get(group), state).await? {
                return Ok(false);
            }
        }
        let mut head = Head::read(self.writer.target, name).await?;
        if head.first != new.first {
            // Unlike `XDEL`, a trim leaves the greatest deleted id alone, which `XSETID` cannot set back to 0.
            let bound = new.first.map_or(("MAXLEN", b"0".into()), |first| ("MINID", first.word()));
            self.writer.send(vec![command("XTRIM", (name, bound))]).await?;
            head = Head::read(self.writer.target, name).await?;
        }
        let compared = if is_new { 0 } else { COMPARED_ENTRIES };
        if !self.prune(head.length.saturating_sub(new.length), compared).await? {
            return Ok(false);
        }
        self.set_positions(old, &head).await
    }

    /// Refuses a stream whose last id has been set below a pending entry. Such an entry is also seen if it was added while the state was
    /// read, but the last id has then risen.
    async fn check_pending_ids(&self) -> Result<(), Stop> {
        let last = self.new.head.last;
        let newest = self.new.groups.values().filter_map(|it| it.pending.keys().next_back()).max();
        if let Some(newest) = newest.filter(|id| **id > last)
            && Head::read(self.source, &self.key.name).await?.last == last
        {
            return Err(Stop::Problem(format!(
                "its pending entry {} lies above its last id: raise the last id with XSETID, or acknowledge the entry with XACK",
                String::from_utf8_lossy(&newest.word())
            )));
        }
        Ok(())
    }

    /// Whether the source has the target's newest entry with the same fields, if it still has that id.
    async fn has_same_newest_entry(&self) -> Result<bool, Stop> {
        let newest = command("XREVRANGE", (self.writer.name, "+", "-", "COUNT", 1));
        let copied = self.key.elements(Some(self.writer.target.ask(newest).await?))?;
        let Some(entry) = copied.first() else { return Ok(true) };
        let read = command("XRANGE", (&self.key.name, &entry[0], &entry[0]));
        let original = self.key.elements(Some(self.source.ask(read).await?))?;
        Ok(original.is_empty() || original == copied)
    }

    async fn append(&self, after: Id) -> Result<(), Stop> {
        let pending = self.new.groups.values().flat_map(|group| group.pending.keys().copied());
        let mut pending =
            BTreeSet::from_iter(pending.filter(|id| *id > after && *id <= self.new.head.last))
                .into_iter()
                .peekable();
        let mut entries = Entries::between(after.next(), self.new.head.last);
        loop {
            let mut piece =
                entries.next(self.source, self.key, &self.key.name).await?.unwrap_or_default();
            let end = piece.keys().next_back().copied().unwrap_or(Id::MAX);
            while let Some(id) = pending.next_if(|id| *id <= end) {
                piece.entry(id).or_insert_with(|| vec![id.word(), Word::new(), Word::new()]);
            }
            if piece.is_empty() {
                return Ok(());
            }
            self.writer.add(self.key, &Vec::from_iter(piece.into_values())).await?;
        }
    }

    /// Returns false if the target lacks the entry of a pending entry.
    async fn update_group(
        &self,
        group: &Word,
        old: Option<&Group>,
        new: &Group,
    ) -> Result<bool, Stop> {
        let (name, empty) = (self.writer.name, Group::default());
        if old.is_none() {
            self.writer.send(vec![command("XGROUP", ("CREATE", name, group, Id::MIN))]).await?;
        }
        let old = old.unwrap_or(&empty);
        let acknowledged = old.pending.keys().filter(|id| !new.pending.contains_key(id));
        self.send_each(acknowledged, |id| command("XACK", (name, group, id))).await?;
        let changed = new.pending.range(..=self.new.head.last).filter(|(id, new)| {
            old.pending.get(id).is_none_or(|old| !old.is_like(new, DELIVERY_TOLERANCE_MS))
        });
        let claim = |(id, pending): (&Id, &Pending)| {
            let options =
                ("IDLE", pending.idle_ms(), "RETRYCOUNT", pending.deliveries, "FORCE", "JUSTID");
            command("XCLAIM", (name, group, &pending.owner, 0, id, options))
        };
        let is_claimed = self.send_each(changed, claim).await?;
        for (verb, these, those) in [("CREATECONSUMER", new, old), ("DELCONSUMER", old, new)] {
            let consumers = these.consumers.difference(&those.consumers);
            self.send_each(consumers, |it| command("XGROUP", (verb, name, group, it))).await?;
        }
        Ok(is_claimed)
    }

    /// Compares entries from the oldest on, until `surplus` deleted ones are found and removed, and at least `compared` are seen.
    /// Returns false if the source has an entry that the target lacks.
    async fn prune(&self, mut surplus: usize, mut compared: usize) -> Result<bool, Stop> {
        let (Writer { target, name, .. }, key, head) = (self.writer, self.key, &self.new.head);
        let (mut copies, mut first) = (Entries::between(Some(Id::MIN), head.last), Some(Id::MIN));
        while surplus + compared > 0
            && let Some(mut piece) = copies.next(target, key, name).await?
        {
            compared = compared.saturating_sub(piece.len());
            let last = piece.keys().next_back().copied().unwrap_or(head.last);
            let mut originals = Entries::between(first, last);
            while let Some(found) = originals.next(self.source, key, &key.name).await? {
                if !found.into_iter().all(|(id, entry)| piece.remove(&id) == Some(entry)) {
                    return Ok(false);
                }
            }
            self.delete(&piece).await?;
            (surplus, first) = (surplus.saturating_sub(piece.len()), last.next());
        }
        Ok(true)
    }

    async fn delete(&self, entries: &BTreeMap<Id, Element>) -> Result<(), Stop> {
        let send = async |ids: &[Element]| {
            self.writer.send(vec![command("XDEL", (self.writer.name, ids))]).await.map(drop)
        };
        send_runs(&Vec::from_iter(entries.keys().map(|id| vec![id.word()])), send).await
    }

    /// Sets the counters of the stream and of its groups. Returns false if the target has more entries than the source has ever added.
    async fn set_positions(&self, old: &State, copied: &Head) -> Result<bool, Stop> {
        let (name, new) = (self.writer.name, &self.new.head);
        let counters = copied.counters.and(new.counters);
        if counters.is_some_and(|(added, _)| added < old.head.length as u64) {
            return Ok(false);
        }
        if copied != new {
            let options = counters.map(|(added, id)| ("ENTRIESADDED", added, "MAXDELETEDID", id));
            self.writer.send(vec![command("XSETID", (name, new.last, options))]).await?;
        }
        let position = |group: &Group| (group.delivered, group.entries_read);
        let moved = self
            .new
            .groups
            .iter()
            .filter(|(group, new)| old.groups.get(*group).map(position) != Some(position(new)));
        let set = |(group, state): (&Word, &Group)| {
            let read = counters.and(state.entries_read).map(|read| ("ENTRIESREAD", read));
            command("XGROUP", ("SETID", name, group, state.delivered, read))
        };
        self.send_each(moved, set).await
    }

    /// Sends a command for each item. Returns false if a reply is an empty array.
    async fn send_each<T>(
        &self,
        items: impl Iterator<Item = T>,
        build: impl Fn(T) -> Cmd,
    ) -> Result<bool, Stop> {
        const BLOCK_COMMANDS: usize = 500;
        let (mut commands, mut is_complete) = (items.map(build).peekable(), true);
        let mut send = async |block: &[Cmd]| {
            let replies = self.writer.send(block.to_vec()).await;
            replies.map(|replies| is_complete &= !replies.contains(&Value::Array(Vec::new())))
        };
        while commands.peek().is_some() {
            send_halves(&Vec::from_iter(commands.by_ref().take(BLOCK_COMMANDS)), &mut send).await?;
        }
        Ok(is_complete)
    }
}
