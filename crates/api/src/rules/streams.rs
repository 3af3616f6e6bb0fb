//! The limits and defaults of requests for streams.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{
    Consistency, ConsumeStep, ERROR_BYTES_MAX, GROUP_BYTES_MAX, GroupCursor, GroupPage, JobEnd,
    JobFailure, JobState, List, MESSAGES_MAX, MessageIds, MessageState, Operation, Receipt,
    Refusal, Release, SettleDead, SettleIf, StreamPart,
};
use ringfort_types::limits::{TTL_MS_MAX, VERSION_MAX};
use ringfort_types::{Key, parse_duration};

use super::listing::counting;
use super::operation::stream_name;
use super::outcome::invalid;

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
pub(crate) const LEASE_DEFAULT: Duration = Duration::from_secs(30);
/// The messages of a read, or of a page of a group's listing.
pub(crate) const LIMIT_DEFAULT: u32 = 100;
/// Each stream of a page costs a read.
pub(crate) const PAGE_STREAMS_MAX: usize = 100;

/// An append. A delay of 0 is no delay.
pub(crate) fn append(
    name: Key,
    value: Bytes,
    ttl: Option<Duration>,
    delay: Option<Duration>,
) -> Result<Operation, Refusal> {
    let delay = delay.filter(|delay| !delay.is_zero());
    delay.map(|delay| pause_ms(delay, "delay")).transpose()?;
    if delay.zip(ttl).is_some_and(|(delay, ttl)| delay >= ttl) {
        return Err(invalid(
            "the delay must be shorter than the ttl, or the message would expire before any group receives it",
        ));
    }
    Ok(Operation::Append { key: stream_name(name)?, value, ttl, delay })
}

/// Parses a time that may be 0. `name` is the parameter or the member that has it.
pub(crate) fn parse_time(text: &str, name: &str) -> Result<Duration, Refusal> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    parse_duration(text).map_err(|error| invalid(format!("{name}: {error}")))
}

/// A delay or a backoff in milliseconds. `name` is the parameter that has it.
pub(crate) fn pause_ms(pause: Duration, name: &str) -> Result<u64, Refusal> {
    let ms = u64::try_from(pause.as_millis()).ok().filter(|ms| *ms <= TTL_MS_MAX);
    ms.ok_or_else(|| invalid(format!("{name} is at most 10000d")))
}

/// A lease that has been checked like a time to live, in milliseconds.
pub(crate) fn lease_ms(lease: Option<Duration>) -> u64 {
    u64::try_from(lease.unwrap_or(LEASE_DEFAULT).as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn group(name: Bytes) -> Result<Bytes, Refusal> {
    let is_name = (1..=GROUP_BYTES_MAX).contains(&name.len()) && str::from_utf8(&name).is_ok();
    let detail = || format!("the name of a group is 1 to {GROUP_BYTES_MAX} bytes of UTF-8");
    is_name.then_some(name).ok_or_else(|| invalid(detail()))
}

/// The first id that a new group delivers.
pub(crate) fn start(id: u64) -> Result<u64, Refusal> {
    let detail = || format!("the id at which a group starts is from 1 to {VERSION_MAX}");
    (1..=VERSION_MAX).contains(&id).then_some(id).ok_or_else(|| invalid(detail()))
}

pub(crate) fn receipts(receipts: &[String]) -> Result<Vec<Receipt>, Refusal> {
    check_count(receipts.len(), "receipts")?;
    let parse = |(position, text): (usize, &String)| {
        text.parse()
            .map_err(|_| invalid(format!("receipts[{position}] is not the receipt of a claim")))
    };
    receipts.iter().enumerate().map(parse).collect()
}

/// Checks a release, and shortens its error to the part that is kept.
pub(crate) fn release(mut release: Release) -> Result<Release, Refusal> {
    if release.is_unstarted && !release.error.is_empty() {
        return Err(invalid("an unstarted delivery has not failed, so it takes no error"));
    }
    release.cut_error(ERROR_BYTES_MAX);
    Ok(release)
}

/// The error that a listing shows for a failure. A release need not have an error.
pub(crate) fn error_of(failure: &JobFailure) -> Option<&str> {
    match failure.end() {
        JobEnd::Released => Some(&*failure.error).filter(|error| !error.is_empty()),
        JobEnd::LeaseEnded => Some(
            "the lease has ended without an answer: the consumer may have crashed, hung or lost its connection",
        ),
        JobEnd::TimedOut => Some("the handler has not ended at its timeout"),
    }
}

/// The read of one page of a listing. The cursor of the first page is empty.
pub(crate) fn page(state: JobState, group: Bytes, cursor: &str) -> Result<StreamPart, Refusal> {
    let cursor = if cursor.is_empty() { Ok(GroupCursor::default()) } else { cursor.parse() };
    let cursor = cursor.map_err(|_| invalid("cursor is not the next_cursor of an earlier page"))?;
    let page = GroupPage::new(group, cursor);
    Ok(match state {
        JobState::Backlog => StreamPart::Backlog(page),
        JobState::Delayed => StreamPart::Delayed(page),
        JobState::Pending => StreamPart::Pending(page),
        JobState::Waiting => StreamPart::Waiting(page),
        JobState::Dead => StreamPart::Dead(page),
    })
}

/// What a retry or a discard requires.
#[derive(Clone, Copy, Default)]
pub(crate) struct Expected {
    pub(crate) state: Option<MessageState>,
    pub(crate) generation: Option<u64>,
}

impl Expected {
    /// The step that retries or discards these ids. A step without a condition works at every feature level.
    pub(crate) fn step(self, is_retry: bool, ids: Vec<u64>) -> Result<ConsumeStep, Refusal> {
        check_count(ids.len(), "ids")?;
        let generation = self.check(is_retry)?;
        Ok(match (self.state.map(i32::from), generation) {
            (None, 0) if is_retry => ConsumeStep::Retry(MessageIds { ids }),
            (None, 0) => ConsumeStep::Discard(MessageIds { ids }),
            (state, _) => ConsumeStep::SettleIf(SettleIf { is_retry, ids, generation, state }),
        })
    }

    /// The first step that retries or discards all dead messages.
    pub(crate) fn all_dead(self, is_retry: bool) -> Result<SettleDead, Refusal> {
        Ok(SettleDead { is_retry, after: 0, last: u64::MAX, generation: self.check(true)? })
    }

    /// Refuses a condition that can never hold. Returns the generation, or 0 for any generation.
    fn check(self, takes_only_dead: bool) -> Result<u64, Refusal> {
        use MessageState::{Dead, Delayed, Pending, Waiting};
        match self.state {
            None | Some(Dead) => {}
            Some(_) if takes_only_dead => {
                return Err(invalid(
                    "this request takes only dead messages, so if_state can only be dead",
                ));
            }
            Some(Delayed | Pending | Waiting) => {}
            Some(_) => return Err(invalid("if_state is delayed, pending, waiting or dead")),
        }
        if self.generation == Some(0) {
            return Err(invalid(
                "if_generation is at least 1, because no stream has the generation 0",
            ));
        }
        Ok(self.generation.unwrap_or(0))
    }
}

fn check_count(count: usize, what: &str) -> Result<(), Refusal> {
    if (1..=MESSAGES_MAX as usize).contains(&count) {
        return Ok(());
    }
    Err(invalid(format!("the request needs 1 to {MESSAGES_MAX} {what}")))
}

/// The listing of the names of streams.
pub(crate) fn names(prefix: Bytes, limit: usize) -> List {
    // Names with a zero byte at their beginning are the nodes' own.
    let start = Bytes::from_static(&[1]);
    List {
        limit,
        of_streams: true,
        ..counting(prefix, start, Bytes::new(), Consistency::Linearizable)
    }
}
