//! Which connection hears of which key, and the mail of each connection. A connection is known by its id.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use ringfort_request::redis::keys;

use super::mail::{Mail, name_of};
use crate::connection::Client;

/// The memory of a tracked key or a prefix besides its length, and that of a member.
pub(super) const ENTRY_BYTES: usize = 192;
pub(super) const MEMBER_BYTES: usize = 2 * size_of::<Member>();
/// Bounds the time that the removal of one connection's keys takes.
const MEMBER_KEY_BYTES_MAX: usize = 16 << 20;

/// A connection that tracks keys, or gets the invalidations of others.
#[derive(Debug, Default)]
pub(super) struct Member {
    /// The user, the grants and the options of the connection.
    pub(super) client: Client,
    /// The connection that gets this one's invalidations. `None`: that connection has closed.
    pub(super) receiver: Option<u64>,
    /// The other connections whose invalidations this one gets.
    pub(super) senders: BTreeSet<u64>,
    /// The databases whose feeds the connection needs.
    pub(super) databases: BTreeSet<u32>,
    pub(super) keys: BTreeSet<Bytes>,
    pub(super) key_bytes: usize,
    /// Whether the connection's grants have changed while it had no feed of its database.
    pub(super) has_new_grants: bool,
    pub(super) mail: Mail,
    /// The number of the turn for which the connection has been woken.
    pub(super) turn: Option<u64>,
    pub(super) write: Option<Box<OwnWrite>>,
}

/// The keys that a request under `NOLOOP` names. The first change of each key is held back, because it may be the request's own.
#[derive(Debug, Default)]
pub(super) struct OwnWrite {
    pub(super) unchanged: BTreeSet<Bytes>,
    held: BTreeSet<Bytes>,
    /// The writes of others wait for held changes as for a turn.
    turn: Option<u64>,
}

/// The turns that connections need for their mail. They are numbered in the order in which they became necessary.
#[derive(Debug, Default)]
pub(super) struct Turns {
    pub(super) last: u64,
    pub(super) open: BTreeSet<u64>,
    pub(super) woken: Vec<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) members: BTreeMap<u64, Member>,
    /// Each tracked Ringfort key, with each connection that has read it.
    pub(super) holders: BTreeSet<(Bytes, u64)>,
    /// The connections that broadcast, by the prefixes of names.
    pub(super) prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
    pub(super) turns: Turns,
    /// The memory of the tracked keys and of the mail, and its limit.
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
    /// The keys that were invalidated to stay within the limit.
    pub(super) evicted: u64,
}

impl Member {
    pub(super) fn prefixes(&self) -> impl Iterator<Item = &Bytes> {
        self.client.tracking.iter().flat_map(|options| &options.prefixes)
    }

    /// Whether the connection may have cached a key of the database.
    pub(super) fn may_cache(&self, database: u32) -> bool {
        let prefix = keys::key(database, b"");
        self.prefixes().next().is_some()
            || self.keys.range(prefix.clone()..).next().is_some_and(|it| it.starts_with(&prefix))
    }
}

impl Turns {
    fn open(&mut self) -> u64 {
        self.last += 1;
        self.open.insert(self.last);
        self.last
    }

    /// Wakes a connection that has mail, unless it has been woken already.
    pub(super) fn wake(&mut self, id: u64, member: &mut Member) {
        if member.turn.is_none() && !member.mail.is_empty() {
            member.turn = Some(self.open());
            self.woken.push(id);
        }
    }
}

impl Table {
    /// Tracks a key. A connection that has used up its share gives up other keys for it.
    pub(super) fn add(&mut self, id: u64, key: Bytes) {
        let share = MEMBER_KEY_BYTES_MAX.min(self.bytes_max / 2);
        while let Some(member) = self.members.get(&id).filter(|it| !it.keys.contains(&key)) {
            let neighbour = member.keys.range::<Bytes, _>(&key..).next().or(member.keys.first());
            let Some(old) = neighbour.filter(|_| member.key_bytes >= share).cloned() else { break };
            self.evicted += 1;
            self.invalidate(id, &old);
        }
        let Some(member) = self.members.get_mut(&id) else { return };
        if member.keys.insert(key.clone()) {
            member.key_bytes += ENTRY_BYTES + key.len();
            self.bytes += ENTRY_BYTES + key.len();
            self.holders.insert((key, id));
        }
    }

    /// The connections that have to hear of a change of a key.
    pub(super) fn listeners<'a>(
        &'a self,
        database: u32,
        key: &'a Bytes,
    ) -> impl Iterator<Item = u64> + 'a {
        let holders = self.holders.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        let mut rest = Some(name_of(key));
        // Each step shortens the name to a beginning that a further prefix may share.
        let matching = std::iter::from_fn(move || {
            loop {
                let name = rest.take()?;
                let (prefix, ids) =
                    self.prefixes.range::<[u8], _>((Unbounded, Included(name))).next_back()?;
                let common =
                    prefix.iter().zip(name).take_while(|(one, other)| one == other).count();
                if common == prefix.len() {
                    rest = prefix.split_last().map(|(_, shorter)| shorter);
                    return Some(ids);
                }
                rest = Some(&name[..common]);
            }
        });
        let may_hear = move |id: &u64| {
            let member = &self.members[id];
            member.databases.contains(&database) && member.client.may_read(key)
        };
        holders.map(|(_, id)| *id).chain(matching.flatten().copied().filter(may_hear))
    }

    pub(super) fn handle_change(&mut self, database: u32, key: &Bytes) {
        for id in Vec::from_iter(self.listeners(database, key)) {
            if let Some(write) = self.members.get_mut(&id).and_then(|it| it.write.as_mut())
                && let Some(key) = write.unchanged.take(key)
            {
                write.held.insert(key);
                write.turn.get_or_insert_with(|| self.turns.open());
            } else {
                // The key of a page would keep the whole page alive.
                self.invalidate(id, &Bytes::copy_from_slice(key));
            }
        }
    }

    /// Ends a connection's [`OwnWrite`]. The feed has passed the changes of the keys that only this request has `written`.
    pub(super) fn end_write(&mut self, id: u64, written: &[Bytes]) {
        let write = self.members.get_mut(&id).and_then(|it| it.write.take());
        let Some(OwnWrite { mut held, turn, .. }) = write.map(|it| *it) else { return };
        written.iter().for_each(|key| _ = held.remove(key));
        held.iter().for_each(|key| self.invalidate(id, key));
        turn.iter().for_each(|turn| _ = self.turns.open.remove(turn));
    }

    /// Posts the invalidation of a key that a connection may have cached, and stops tracking the key.
    pub(super) fn invalidate(&mut self, id: u64, key: &Bytes) {
        let Some(member) = self.members.get_mut(&id) else { return };
        if let Some(key) = member.keys.take(key) {
            member.key_bytes -= ENTRY_BYTES + key.len();
            self.bytes -= ENTRY_BYTES + key.len();
            self.holders.remove(&(key, id));
        }
        let receiver = member.receiver;
        self.post(receiver, |mail| mail.add(key));
    }

    /// Also ends the connection's [`OwnWrite`]. The write's own change may be lost in a gap, and the next change would be taken for it.
    pub(super) fn invalidate_all(&mut self, id: u64) {
        self.end_write(id, &[]);
        self.forget(id);
        self.post(self.members.get(&id).and_then(|it| it.receiver), Mail::add_all);
    }

    /// Stops tracking the keys of a connection.
    pub(super) fn forget(&mut self, id: u64) {
        let Some(member) = self.members.get_mut(&id) else { return };
        self.bytes -= std::mem::take(&mut member.key_bytes);
        std::mem::take(&mut member.keys)
            .into_iter()
            .for_each(|key| _ = self.holders.remove(&(key, id)));
    }

    /// Changes the mail of a connection.
    pub(super) fn post(&mut self, receiver: Option<u64>, change: impl FnOnce(&mut Mail)) {
        let Some((id, member)) = receiver.and_then(|id| Some((id, self.members.get_mut(&id)?)))
        else {
            return;
        };
        self.bytes -= member.mail.bytes;
        change(&mut member.mail);
        self.bytes += member.mail.bytes;
        self.turns.wake(id, member);
    }

    /// If the table is too large, the connections with the most memory lose everything, until an eighth of the limit is free.
    pub(super) fn shed(&mut self) {
        if self.bytes <= self.bytes_max {
            return;
        }
        let sizes = self.members.iter().map(|(id, it)| (it.key_bytes + it.mail.bytes, *id));
        let mut sizes = BTreeSet::from_iter(sizes);
        while self.bytes > self.bytes_max / 8 * 7
            && let Some((_, id)) = sizes.pop_last()
        {
            let Member { keys, mail, .. } = &self.members[&id];
            let (keys, has_mail) = (keys.len(), mail.bytes > 0);
            self.evicted += keys as u64;
            if keys > 0 {
                self.invalidate_all(id);
            }
            self.post(has_mail.then_some(id), Mail::add_all);
        }
    }
}
