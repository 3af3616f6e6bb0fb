//! A key of the source, and the commands that read, write and find the elements of each type.

use std::time::{Duration, Instant};

use redis::{Cmd, FromRedisValue, ServerError, ToRedisArgs, Value};
use ringfort_request::redis::keys::Kind;
use ringfort_types::limits::TTL_MS_MAX;

use crate::error::Error;

/// The size of one request. Each element counts [`ELEMENT_BYTES`] more, so a request has at most 1,024 elements.
pub(super) const PIECE_BYTES: usize = 256 << 10;
pub(super) const ELEMENT_BYTES: usize = 256;
/// Times are read and written at different moments, and times to live pause while a shard has no leader.
pub(super) const TIME_TOLERANCE_MS: u64 = 60_000;
/// How often the work on a key is tried.
pub(super) const ATTEMPTS: usize = 3;
/// A stream takes many requests, so this many short streams are copied at the same time.
pub(super) const CONCURRENT_STREAMS: usize = 32;

pub(super) type Word = Vec<u8>;
/// A value or a member alone; a field, its value, and its [deadline](super::deadlines) if it has one;
/// a member and its score; or the id of a stream's entry, and its fields and values.
pub(super) type Element = Vec<Word>;

/// Why the work on a key has ended early.
pub(super) enum Stop {
    /// The source no longer has the key.
    Gone,
    /// Another attempt may succeed.
    Retry(&'static str),
    /// The key cannot be copied, or differs, for this reason.
    Problem(String),
    /// A request has exceeded a limit of Ringfort, and has changed nothing.
    TooLarge(String),
    /// A following import may have missed a change, for this reason.
    Missed(String),
    /// The whole transfer ends.
    Fatal(Error),
}

impl From<Error> for Stop {
    fn from(failure: Error) -> Self {
        Self::Fatal(failure)
    }
}

impl From<Stop> for Error {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Fatal(failure) => failure,
            Stop::Problem(reason) | Stop::TooLarge(reason) | Stop::Missed(reason) => {
                Self::Failed(reason)
            }
            Stop::Retry(reason) => Self::Failed(reason.into()),
            Stop::Gone => Self::Failed("a key has disappeared".into()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Key {
    pub(super) name: Word,
    pub(super) kind: Kind,
    /// The number of elements, or the bytes of a string.
    pub(super) length: usize,
    /// An estimate of what the key counts towards [`PIECE_BYTES`].
    pub(super) bytes: usize,
    pub(super) deadline: Option<Instant>,
}

impl Key {
    /// Whether one command reads the key, and one command writes the key.
    pub(super) fn is_small(&self) -> bool {
        self.kind == Kind::String || self.kind != Kind::Stream && self.bytes <= PIECE_BYTES
    }

    pub(super) fn is_short_stream(&self) -> bool {
        self.kind == Kind::Stream && self.bytes <= PIECE_BYTES
    }

    /// Takes the reply to `PTTL`.
    pub(super) fn set_ttl(&mut self, reply: Option<Value>) -> Result<(), Stop> {
        let ttl_ms = Some(parse::<i64>(reply)?).filter(|ms| *ms != -2).ok_or(Stop::Gone)?;
        let ttl = u64::try_from(ttl_ms).ok().map(|ms| Duration::from_millis(ms.min(TTL_MS_MAX)));
        self.deadline = ttl.map(|ttl| Instant::now() + ttl);
        Ok(())
    }

    /// The time that the key has left, but at least 1.
    pub(super) fn ttl_ms(&self) -> Option<u64> {
        let left = self.deadline?.saturating_duration_since(Instant::now());
        Some(u64::try_from(left.as_millis()).unwrap_or(TTL_MS_MAX).max(1))
    }

    /// The command that gives a key the time to live of this key.
    pub(super) fn expire(&self, name: &[u8]) -> Cmd {
        self.ttl_ms().map_or_else(|| command("PERSIST", name), |ms| command("PEXPIRE", (name, ms)))
    }

    /// The number of elements that have about [`PIECE_BYTES`].
    pub(super) fn piece_length(&self) -> usize {
        (PIECE_BYTES.saturating_mul(self.length) / self.bytes).max(1)
    }

    /// The command that returns the [length](Self::length) of a key of this type.
    pub(super) fn measure(&self, name: &[u8]) -> Cmd {
        command(["STRLEN", "HLEN", "LLEN", "SCARD", "ZCARD", "XLEN"][self.kind as usize], name)
    }

    pub(super) fn read_whole(&self) -> Cmd {
        let name = &self.name;
        match self.kind {
            Kind::String => command("MGET", name),
            Kind::Hash => command("HGETALL", name),
            Kind::List => command("LRANGE", (name, 0, -1)),
            Kind::Set => command("SMEMBERS", name),
            Kind::SortedSet => command("ZRANGE", (name, 0, -1, "WITHSCORES")),
            Kind::Stream => command("XRANGE", (name, "-", "+")),
        }
    }

    /// The elements in the reply to a command that reads a range.
    pub(super) fn elements(&self, reply: Option<Value>) -> Result<Vec<Element>, Stop> {
        let mut items = parse::<Vec<Value>>(reply)?.into_iter();
        let mut elements = Vec::new();
        while let Some(item) = items.next() {
            elements.push(match self.kind {
                _ if item == Value::Nil => break,
                Kind::Stream => {
                    let (id, fields): (Word, Vec<Word>) = parse(Some(item))?;
                    [id].into_iter().chain(fields).collect()
                }
                Kind::Hash | Kind::SortedSet => vec![parse(Some(item))?, parse(items.next())?],
                Kind::String | Kind::List | Kind::Set => vec![parse(Some(item))?],
            });
        }
        Ok(elements)
    }

    /// The commands that add elements to a key of this type, without the deadlines of fields.
    pub(super) fn add(&self, name: &[u8], elements: &[Element]) -> Vec<Cmd> {
        let verb = ["SET", "HSET", "RPUSH", "SADD", "ZADD", "XADD"][self.kind as usize];
        match self.kind {
            Kind::Stream => elements.iter().map(|entry| command(verb, (name, entry))).collect(),
            Kind::SortedSet => {
                let scores_first = elements.iter().flat_map(|pair| pair.iter().rev());
                vec![command(verb, (name, Vec::from_iter(scores_first)))]
            }
            Kind::Hash => {
                let pairs = elements.iter().flat_map(|element| &element[..2]);
                vec![command(verb, (name, Vec::from_iter(pairs)))]
            }
            _ => vec![command(verb, (name, elements))],
        }
    }

    /// The command that looks up at least one element. In a list, the first of them has this position.
    pub(super) fn find(&self, position: usize, elements: &[Element]) -> Cmd {
        let (name, ids) = (&self.name, ids(elements));
        match self.kind {
            Kind::String => self.read_whole(),
            Kind::Hash => command("HMGET", (name, ids)),
            Kind::List => command("LRANGE", (name, position, position + ids.len() - 1)),
            Kind::Set => command("SMISMEMBER", (name, ids)),
            Kind::SortedSet => command("ZMSCORE", (name, ids)),
            Kind::Stream => command("XRANGE", (name, ids[0], "+", "COUNT", ids.len())),
        }
    }

    /// Whether the reply to [`Self::find`] has all elements unchanged.
    pub(super) fn is_found(
        &self,
        elements: &[Element],
        reply: Option<Value>,
    ) -> Result<bool, Stop> {
        let values = elements.iter().map(|pair| pair.get(1));
        Ok(match self.kind {
            Kind::String => self
                .elements(reply)?
                .iter()
                .map(|it| without_cache(&it[0]))
                .eq(elements.iter().map(|it| without_cache(&it[0]))),
            Kind::List | Kind::Stream => self.elements(reply)? == elements,
            Kind::Set => parse::<Vec<i64>>(reply)? == vec![1; elements.len()],
            Kind::Hash => parse::<Vec<Option<Word>>>(reply)?.iter().map(Option::as_ref).eq(values),
            Kind::SortedSet => {
                parse::<Vec<Option<f64>>>(reply)?.into_iter().eq(values.map(|it| score(it?)))
            }
        })
    }
}

/// Servers print the same score with different digits.
pub(super) fn score(word: &[u8]) -> Option<f64> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The parts of a string before and after the count that `PFCOUNT` caches in the header of a `HyperLogLog`.
pub(super) fn without_cache(value: &[u8]) -> (&[u8], Option<&[u8]>) {
    match value.strip_prefix(b"HYLL") {
        Some([0 | 1, 0, 0, 0, rest @ ..]) if rest.len() >= 8 => (&value[..8], Some(&rest[8..])),
        _ => (value, None),
    }
}

/// The first word of each element.
pub(super) fn ids(elements: &[Element]) -> Vec<&Word> {
    elements.iter().map(|element| &element[0]).collect()
}

/// Sends elements in order, in runs that Ringfort accepts.
pub(super) async fn send_runs(
    elements: &[Element],
    mut send: impl AsyncFnMut(&[Element]) -> Result<(), Stop>,
) -> Result<(), Stop> {
    for run in runs(elements, bytes_of) {
        send_halves(run, &mut send).await?;
    }
    Ok(())
}

/// Sends items in order. They are halved while they are too large for a request or for a cache, or touch too many pages.
pub(super) async fn send_halves<T>(
    items: &[T],
    send: &mut impl AsyncFnMut(&[T]) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut waiting = vec![items];
    while let Some(run) = waiting.pop() {
        match send(run).await {
            Err(Stop::TooLarge(_)) if run.len() > 1 => {
                waiting.extend(run.rchunks(run.len().div_ceil(2)));
            }
            result => result?,
        }
    }
    Ok(())
}

fn bytes_of(element: &Element) -> usize {
    ELEMENT_BYTES + element.iter().map(Vec::len).sum::<usize>()
}

/// Splits items into runs of at most [`PIECE_BYTES`]. A larger item is a run of its own.
pub(super) fn runs<T>(mut items: &[T], bytes: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let rooms = items.iter().scan(PIECE_BYTES, |room, item| {
            room.checked_sub(bytes(item)).inspect(|left| *room = *left)
        });
        items.split_off(..rooms.count().max(1))
    })
}

pub(super) fn command(name: &str, arguments: impl ToRedisArgs) -> Cmd {
    let mut command = redis::cmd(name);
    command.arg(arguments);
    command
}

pub(super) fn encode(commands: &[Cmd]) -> Vec<u8> {
    Vec::from_iter(commands.iter().map(Cmd::get_packed_command)).concat()
}

/// The content of a reply. An error reply is a problem of the key.
pub(super) fn parse<T: FromRedisValue>(reply: Option<Value>) -> Result<T, Stop> {
    if let Some(Value::ServerError(error)) = &reply {
        return Err(Stop::Problem(error_text(error)));
    }
    let content = reply.and_then(|reply| T::from_redis_value(reply).ok());
    content.ok_or_else(|| Stop::Problem("a reply is missing, or has an unexpected form".into()))
}

pub(super) fn error_text(error: &ServerError) -> String {
    format!("{} {}", error.code(), error.details().unwrap_or(""))
}
