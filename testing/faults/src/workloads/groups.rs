//! Redis clients that add entries to a stream, and work them off as the consumers of one group.
//!
//! A consumer acknowledges an entry and adds its id to a set in one block. In every true state, each entry that the group has delivered
//! is therefore either pending or in that set.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};

use crate::caller::Caller;
use crate::redis_caller::RedisCaller;

/// The two numbers of the id of an entry.
type Id = (u64, u64);

/// What the clients of the group were told.
#[derive(Default)]
pub(crate) struct Replies {
    added: Vec<Id>,
    /// The entries that `XREADGROUP` has returned as new.
    delivered: Vec<Id>,
    /// The entries for which `XACK` has returned 1.
    pub(crate) acknowledged: Vec<Id>,
}

/// A group whose delivered entries are known to be either pending or finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    entries: BTreeSet<Id>,
    /// The consumer of each pending entry, and the number of its deliveries.
    pending: BTreeMap<Id, (String, String)>,
    finished: BTreeSet<Id>,
}

pub(crate) fn create(redis: &mut RedisCaller) -> Result<()> {
    let commands = ["DEL tasks", "XGROUP CREATE tasks workers 0 MKSTREAM"];
    redis.insist(|redis| redis.block(&commands)).map(drop)
}

pub(crate) fn add(caller: &Caller, redis: &mut RedisCaller, replies: &mut Replies) -> Result<()> {
    if let Ok(words) = redis.call("XADD tasks * kind mail")? {
        replies.added.extend(ids_of(&words));
        caller.count_served();
    }
    Ok(())
}

/// Waits for new entries, or takes those that a consumer has forgotten. Most of them are then acknowledged.
pub(crate) fn consume(
    caller: &mut Caller,
    redis: &mut RedisCaller,
    replies: &mut Replies,
) -> Result<()> {
    let (consumer, wants_new) = (caller.random.below(3), caller.random.percent(90));
    let command = match wants_new {
        true => format!("XREADGROUP GROUP workers {consumer} COUNT 10 BLOCK 500 STREAMS tasks >"),
        false => format!("XAUTOCLAIM tasks workers {consumer} 2000 0 COUNT 10"),
    };
    let Ok(words) = redis.call(&command)? else { return Ok(()) };
    caller.count_served();
    // The first word is the name of the stream, or a cursor.
    let ids = ids_of(words.get(1..).unwrap_or_default());
    replies.delivered.extend(ids.iter().filter(|_| wants_new));
    for (time, number) in ids.into_iter().filter(|_| caller.random.percent(90)) {
        let commands = [
            format!("XACK tasks workers {time}-{number}"),
            format!("SADD finished {time}-{number}"),
        ];
        match redis.block(&commands)?.as_deref() {
            Ok([acknowledged, added]) if acknowledged == added => {
                replies.acknowledged.extend((added == "1").then_some((time, number)));
            }
            Ok(words) => anyhow::bail!("{commands:?} has got {words:?}"),
            Err(_) => break,
        }
    }
    Ok(())
}

fn id_of(word: &str) -> Option<Id> {
    let (time, number) = word.split_once('-')?;
    time.parse().ok().zip(number.parse().ok())
}

/// Leaves out the words that are no ids.
fn ids_of(words: &[String]) -> Vec<Id> {
    words.iter().filter_map(|word| id_of(word)).collect()
}

impl Group {
    /// No client may write meanwhile. A database without the stream has an empty group.
    pub(crate) fn read(redis: &mut RedisCaller) -> Result<Self> {
        let mut read = |command: &str| redis.insist(|redis| redis.call(command));
        if read("EXISTS tasks")? == ["0"] {
            return Ok(Self::default());
        }
        let info = read("XINFO GROUPS tasks")?;
        let last = ids_of(&info).pop().with_context(|| format!("no id in {info:?}"))?;
        let pending = read(&format!("XPENDING tasks workers - + {}", u32::MAX))?;
        let pending = pending.as_chunks().0.iter().map(|[id, consumer, _idle, deliveries]| {
            Ok((id_of(id).context("no id")?, (consumer.clone(), deliveries.clone())))
        });
        let group = Self {
            entries: BTreeSet::from_iter(ids_of(&read("XRANGE tasks - +")?)),
            pending: pending.collect::<Result<_>>()?,
            finished: BTreeSet::from_iter(ids_of(&read("SMEMBERS finished")?)),
        };
        let mut known = Vec::from_iter(group.pending.keys().chain(&group.finished));
        known.sort();
        ensure!(
            group.entries.range(..=last).eq(known),
            "the pending and the finished entries are not those up to {last:?}"
        );
        Ok(group)
    }
}

impl Replies {
    pub(crate) fn append(&mut self, mut other: Self) {
        self.added.append(&mut other.added);
        self.delivered.append(&mut other.delivered);
        self.acknowledged.append(&mut other.acknowledged);
    }

    /// Checks that the final state explains every reply.
    pub(crate) fn check(&self, group: &Group) -> Result<()> {
        let delivered = BTreeSet::from_iter(group.pending.keys().chain(&group.finished).copied());
        for (what, ids, mut stored) in [
            ("added", &self.added, group.entries.clone()),
            ("delivered as new", &self.delivered, delivered),
            ("acknowledged", &self.acknowledged, group.finished.clone()),
        ] {
            let wrong = ids.iter().find(|id| !stored.remove(id));
            ensure!(wrong.is_none(), "entry {wrong:?} was {what} twice, or that is lost");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replies_that_the_group_explains_pass() {
        let [finished, pending, waiting] = [(1, 0), (2, 0), (3, 0)];
        let group = Group {
            entries: BTreeSet::from([finished, pending, waiting]),
            pending: BTreeMap::from([(pending, Default::default())]),
            finished: BTreeSet::from([finished]),
        };
        let passes = |added: &[Id], delivered: &[Id], acknowledged: &[Id]| {
            let [added, delivered, acknowledged] = [added, delivered, acknowledged].map(Vec::from);
            Replies { added, delivered, acknowledged }.check(&group).is_ok()
        };
        assert!(passes(&[finished, waiting], &[finished, pending], &[finished]));
        assert!(!passes(&[(4, 0)], &[], &[]), "a lost entry");
        assert!(!passes(&[], &[waiting], &[]), "a lost delivery");
        assert!(!passes(&[], &[pending, pending], &[]), "two deliveries");
        assert!(!passes(&[], &[], &[pending]), "a lost acknowledgement");
    }
}
