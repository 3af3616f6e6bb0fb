//! Redis clients. An *edit* changes collections of all five types, and publishes its id, in one `MULTI` block or one script.
//!
//! Each edit also appends its id to a list, the *journal*. In every true state, all other keys equal a replay of the journal.
//! Some edits are long programs, because they compute for long or write more than one request may.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use ringfort_check::Outcome;

use crate::caller::Caller;
use crate::closures::Closure;
use crate::redis_caller::RedisCaller;
use crate::site::{MIRROR, NODES};

/// Runs each argument as a command, whose words are separated by commas. `COUNT n` increments a key n times. `FILL n text` writes n keys,
/// whose values repeat the text.
const SCRIPT: &str = "local replies = {}
for at, command in ipairs(ARGV) do
    local words = {}
    for word in string.gmatch(command, '[^,]+') do table.insert(words, word) end
    if words[1] == 'COUNT' then
        for _ = 1, tonumber(words[2]) do redis.call('INCR', 'steps') end
    elseif words[1] == 'FILL' then
        for key = 1, tonumber(words[2]) do redis.call('SET', 'filled:' .. key, string.rep(words[3], 1000)) end
    else
        replies[at] = redis.call(unpack(words))
    end
end
return replies";
/// Enough for several pages in each collection.
const MEMBERS: u64 = 401;
const STREAM_LENGTH: usize = 200;
/// More work than a short program may do.
const STEPS: usize = 20_000;
/// The values of so many keys exceed the size of a request.
const FILLED_KEYS: usize = 200;

/// What the Redis clients of a round were told.
#[derive(Default)]
pub(crate) struct Replies {
    edits: Vec<Edit>,
    /// When a read was sent, and the length of the journal that it returned.
    reads: Vec<(u64, usize)>,
    /// The ids that `BLMOVE` has returned.
    moved: Vec<u64>,
    /// The ids that each subscription has received.
    subscriptions: Vec<Vec<u64>>,
    pub(crate) closures: Vec<Closure>,
}

struct Edit {
    id: u64,
    sent_us: u64,
    returned_us: u64,
    /// The length of the journal after the edit.
    length: Result<usize, Outcome>,
}

/// A database whose keys are known to equal the replay of its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database {
    pub(crate) journal: Vec<u64>,
    /// How many ids were moved from the queue.
    moved: usize,
}

/// Stores the script, and returns its SHA-1. It is never sent again, so it has to survive all faults.
pub(crate) fn load_script(redis: &mut RedisCaller) -> Result<String> {
    let load = format!("SCRIPT LOAD {}", SCRIPT.replace(' ', "\t"));
    redis.insist(|redis| redis.call(&load))?.pop().context("no SHA-1")
}

/// Turns on the keyspace events of lists and strings in the primary and in the mirror. That has to precede the first round.
pub(crate) fn turn_on_events() -> Result<()> {
    let set = "CONFIG SET notify-keyspace-events Kl$";
    [NODES.start, MIRROR]
        .into_iter()
        .try_for_each(|node| RedisCaller::root(node)?.insist(|redis| redis.call(set)).map(drop))
}

fn commands_of(id: u64) -> Vec<String> {
    let (member, other) = (id % MEMBERS, (id * 7 + 1) % MEMBERS);
    let mut commands = vec![
        format!("RPUSH journal {id}"),
        format!("RPUSH queue {id}"),
        format!("HSET hash{}", String::from_iter(fields_of(id).map(|it| format!(" {it} {id}")))),
        format!("SADD set {member}"),
        format!("SREM set {other}"),
        format!("ZINCRBY ranks 1 {member}"),
        format!("XADD stream MAXLEN {STREAM_LENGTH} * id {id}"),
        format!("PUBLISH edits {id}"),
    ];
    // The sweeper has to delete the pages of the copy that this one replaces.
    commands.extend(copies(id).then(|| "COPY hash copy REPLACE".to_owned()));
    commands.extend(counts(id).then(|| format!("COUNT {STEPS}")));
    commands.extend(fills(id).then(|| format!("FILL {FILLED_KEYS} {id}")));
    commands
}

/// Some edits change so many fields that the leader logs the next changes of the hash in a journal of that collection.
fn fields_of(id: u64) -> impl Iterator<Item = u64> {
    (0..if id % 20 == 3 { 40 } else { 1 }).map(move |step| (id + 9 * step) % MEMBERS)
}

fn counts(id: u64) -> bool {
    id % 200 == 7
}

fn fills(id: u64) -> bool {
    id % 1000 == 11
}

fn copies(id: u64) -> bool {
    id.is_multiple_of(50)
}

/// Sends an edit, or reads the length of the journal.
pub(crate) fn edit(
    caller: &mut Caller,
    redis: &mut RedisCaller,
    script: &str,
    replies: &mut Replies,
) -> Result<()> {
    let sent_us = caller.now_us();
    let length_of =
        |words: Vec<String>| words.first().context("no length")?.parse().context("a length");
    if caller.random.percent(50) {
        if let Ok(words) = redis.call("LLEN journal")? {
            replies.reads.push((sent_us, length_of(words)?));
        }
        return Ok(());
    }
    let id = caller.next_number();
    let (commands, is_long) = (commands_of(id), counts(id) || fills(id));
    let reply = if !is_long && caller.random.percent(50) {
        redis.block(&commands)?
    } else {
        let arguments = Vec::from_iter(commands.iter().map(|command| command.replace(' ', ",")));
        redis.call(&format!("EVALSHA {script} 0 {}", arguments.join(" ")))?
    };
    let length = match reply {
        Ok(words) => Ok(length_of(words).inspect(|_| caller.count_served())?),
        Err(outcome) => Err(outcome),
    };
    replies.edits.push(Edit { id, sent_us, returned_us: caller.now_us(), length });
    Ok(())
}

/// Sends one edit to a cluster without faults.
pub(crate) fn edit_once(redis: &mut RedisCaller, id: u64) -> Result<()> {
    redis.insist(|redis| redis.block(&commands_of(id))).map(drop)
}

/// Moves the oldest id of the queue to another list, and blocks while the queue is empty.
pub(crate) fn take(caller: &Caller, redis: &mut RedisCaller, replies: &mut Replies) -> Result<()> {
    if let Ok(words) = redis.call("BLMOVE queue done LEFT RIGHT 0.5")? {
        replies.moved.extend(ids_of(&words)?);
        caller.count_served();
    }
    Ok(())
}

/// Receives the messages of one subscription, until it ends or `is_over`. One keyspace event of the journal has to precede each message.
pub(crate) fn subscribe(
    caller: &Caller,
    redis: &mut RedisCaller,
    database: u64,
    replies: &mut Replies,
    is_over: impl Fn() -> bool,
) -> Result<()> {
    if redis.call(&format!("SUBSCRIBE __keyspace@{database}__:journal edits"))?.is_err() {
        return Ok(());
    }
    let (mut ids, mut events) = (Vec::new(), 0);
    while !is_over()
        && let Some(words) = redis.message()
    {
        match Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["subscribe", "edits", "2"] => {}
            ["message", "edits", id] => {
                let is_announced = ids.is_empty() || events == 1;
                ensure!(is_announced, "edit {id} has {events} keyspace events");
                ids.push(id.parse()?);
                events = 0;
                caller.count_served();
            }
            ["message", _, "rpush"] => events += 1,
            _ => anyhow::bail!("a subscriber has got {words:?}"),
        }
    }
    replies.subscriptions.extend((!ids.is_empty()).then_some(ids));
    Ok(())
}

fn ids_of(words: &[String]) -> Result<Vec<u64>> {
    words.iter().map(|word| word.parse().with_context(|| format!("{word} is not an id"))).collect()
}

impl Database {
    /// How many long programs were applied.
    pub(crate) fn long_edits(&self) -> usize {
        self.journal.iter().filter(|id| counts(**id) || fills(**id)).count()
    }

    /// Reads all keys in one block, and compares them with the replay of the journal.
    pub(crate) fn read(redis: &mut RedisCaller) -> Result<Self> {
        let keys = String::from_iter((1..=FILLED_KEYS).map(|key| format!(" filled:{key}")));
        let reads = [
            "LRANGE journal 0 -1",
            "LRANGE done 0 -1",
            "LRANGE queue 0 -1",
            "XRANGE stream - +",
            "HGETALL hash",
            "HGETALL copy",
            "SMEMBERS set",
            "ZRANGE ranks 0 -1 WITHSCORES",
            "GET steps",
            &format!("MGET{keys}"),
        ];
        let separated = Vec::from_iter(reads.iter().flat_map(|read| ["ECHO |", read]));
        let words = redis.insist(|redis| redis.block(&separated))?;
        let parts = Vec::from_iter(words.split(|word| word == "|").skip(1));
        let [journal, done, queue, stream, collections @ ..] = &parts[..] else {
            anyhow::bail!("a block has {} replies", parts.len())
        };
        ensure!([*done, *queue].concat() == *journal, "the queue differs from the journal");
        let newest = &journal[journal.len().saturating_sub(STREAM_LENGTH)..];
        ensure!(stream.iter().skip(2).step_by(3).eq(newest), "the stream is {stream:?}");
        let journal = ids_of(journal)?;
        for ((found, wanted), read) in collections.iter().zip(replay(&journal)).zip(&reads[4..]) {
            let [found, wanted] = [found.join(" "), wanted.join(" ")];
            ensure!(found == wanted, "{read:.40} has got {found:.9000} instead of {wanted:.9000}");
        }
        Ok(Self { journal, moved: done.len() })
    }
}

/// The words of the hash, its copy, the set, the sorted set, the counter and the filled keys.
fn replay(journal: &[u64]) -> [Vec<String>; 6] {
    let (mut hash, mut copy) = (BTreeMap::new(), BTreeMap::new());
    let (mut set, mut scores) = (BTreeSet::new(), BTreeMap::<String, u64>::new());
    for &id in journal {
        let member = (id % MEMBERS).to_string();
        hash.extend(fields_of(id).map(|field| (field.to_string(), id)));
        set.insert(member.clone());
        set.remove(&((id * 7 + 1) % MEMBERS).to_string());
        *scores.entry(member).or_default() += 1;
        if copies(id) {
            copy.clone_from(&hash);
        }
    }
    let mut ranks = Vec::from_iter(scores);
    ranks.sort_by_key(|(_, score)| *score);
    let words = |pairs: Vec<(String, u64)>| {
        Vec::from_iter(pairs.into_iter().flat_map(|(name, number)| [name, number.to_string()]))
    };
    let steps = STEPS * journal.iter().filter(|id| counts(**id)).count();
    let filled = journal.iter().rfind(|id| fills(**id));
    [
        words(Vec::from_iter(hash)),
        words(Vec::from_iter(copy)),
        Vec::from_iter(set),
        words(ranks),
        Vec::from_iter((steps > 0).then(|| steps.to_string())),
        filled.map_or_default(|id| vec![id.to_string().repeat(1000); FILLED_KEYS]),
    ]
}

impl Replies {
    pub(crate) fn append(&mut self, mut other: Self) {
        self.edits.append(&mut other.edits);
        self.reads.append(&mut other.reads);
        self.moved.append(&mut other.moved);
        self.subscriptions.append(&mut other.subscriptions);
        self.closures.append(&mut other.closures);
    }

    /// Checks that the journal of the final state explains every reply.
    pub(crate) fn check(&self, database: &Database) -> Result<()> {
        let journal = &database.journal;
        let places = BTreeMap::from_iter(journal.iter().copied().zip(1..));
        ensure!(places.len() == journal.len(), "an edit was applied twice");
        let mut applied = vec![None; journal.len()];
        for edit in &self.edits {
            let (id, place) = (edit.id, places.get(&edit.id).copied());
            match &edit.length {
                Ok(length) => {
                    ensure!(place == Some(*length), "edit {id} is at {place:?}, not at {length}");
                }
                Err(Outcome::NotApplied) => {
                    ensure!(place.is_none(), "the refused edit {id} was applied");
                }
                Err(_) => {}
            }
            if let Some(place) = place {
                applied[place - 1] = Some(edit);
            }
        }
        // For each length, the earliest time at which a client knew that the journal was longer.
        let mut exceeded_us = vec![u64::MAX; journal.len() + 1];
        for (length, edit) in applied.iter().enumerate().rev() {
            let edit = edit.with_context(|| format!("no client sent edit {}", journal[length]))?;
            let later_us = exceeded_us[length + 1];
            ensure!(edit.sent_us <= later_us, "edit {} precedes an earlier edit", edit.id);
            exceeded_us[length] =
                later_us.min(if edit.length.is_ok() { edit.returned_us } else { u64::MAX });
        }
        for &(sent_us, length) in &self.reads {
            let is_current = exceeded_us.get(length).is_some_and(|at_us| sent_us <= *at_us);
            ensure!(is_current, "a read at {sent_us} µs has got the wrong length {length}");
        }
        let mut done = BTreeSet::from_iter(&journal[..database.moved]);
        if let Some(id) = self.moved.iter().find(|id| !done.remove(id)) {
            anyhow::bail!("{id} was moved twice, or is in the queue again");
        }
        for ids in &self.subscriptions {
            let is_whole =
                places.get(&ids[0]).is_some_and(|place| journal[place - 1..].starts_with(ids));
            ensure!(
                is_whole,
                "the messages of a subscription from {} on differ from the journal",
                ids[0]
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replies_that_the_journal_explains_pass() {
        let passes = |journal: &[u64], change: fn(&mut Replies)| {
            let edit = |id, length| Edit { id, sent_us: 10 * id, returned_us: 10 * id + 5, length };
            let mut replies = Replies {
                edits: vec![
                    edit(1, Ok(1)),
                    edit(2, Err(Outcome::Unknown)),
                    edit(3, Ok(3)),
                    edit(4, Err(Outcome::NotApplied)),
                ],
                reads: vec![(34, 1), (36, 3)],
                moved: vec![1],
                subscriptions: vec![vec![2, 3]],
                closures: Vec::new(),
            };
            change(&mut replies);
            replies.check(&Database { journal: journal.to_vec(), moved: 1 }).is_ok()
        };
        assert!(passes(&[1, 2, 3], |_| ()));
        assert!(!passes(&[1, 2], |_| ()), "lost");
        assert!(!passes(&[1, 2, 3, 2], |_| ()), "twice");
        assert!(!passes(&[1, 2, 3, 4], |_| ()), "refused");
        assert!(!passes(&[1, 2, 3, 9], |_| ()), "invented");
        assert!(!passes(&[1, 2, 3], |all| all.edits[0].sent_us = 40), "out of order");
        assert!(!passes(&[1, 2, 3], |all| all.reads.push((36, 2))), "stale");
        assert!(!passes(&[1, 2, 3], |all| all.moved.push(1)), "moved twice");
        assert!(!passes(&[1, 2, 3], |all| all.subscriptions.push(vec![1, 3])), "a gap");
    }
}
