//! The producers of one worker. Each reads the pages of some shards, one after the other, while it has credit. It holds no keys.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_proto::{OpenStream, StreamMessage};
use ringfort_request::{Code, Context, Credit, Page, Refusal, aged};
use ringfort_types::Monotonic;

use super::shared::{Action, PageRead, ProducerKey, Shared};

/// A producer for another node ends after this time without a message. A reader that still needs it opens it again.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// While a page is read, the reader hears of it at this interval. So it can tell a slow producer from a lost one.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Producers(BTreeMap<ProducerKey, Producer>);

#[derive(Debug)]
struct Producer {
    /// The request that opened this producer. Its position is advanced past the items that were sent.
    asked: OpenStream,
    credit: Credit,
    /// While a page is being read, the time at which the read began or was last reported to the reader.
    reading: Option<Monotonic>,
    /// The time at which this producer last heard from the reader or sent an item.
    heard: Monotonic,
}

impl Producers {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn open(
        &mut self,
        now: Monotonic,
        key: ProducerKey,
        asked: OpenStream,
        shared: &mut Shared,
    ) {
        let (total, credit) = (asked.credit, Credit::default());
        self.0.entry(key).or_insert(Producer { asked, credit, reading: None, heard: now });
        self.handle_credit(now, key, total, shared);
    }

    pub(super) fn handle_credit(
        &mut self,
        now: Monotonic,
        key: ProducerKey,
        total: u64,
        shared: &mut Shared,
    ) {
        let Some(producer) = self.0.get_mut(&key) else {
            let refusal = Refusal::new(Code::Unavailable, "the stream is not open on this node");
            return send(key, StreamMessage::End { position: None, refusal }, shared);
        };
        producer.heard = now;
        producer.credit.grant_up_to(total);
        producer.read(now, key, shared);
    }

    pub(super) fn cancel(&mut self, key: ProducerKey) {
        self.0.remove(&key);
    }

    pub(super) fn handle_page(
        &mut self,
        now: Monotonic,
        PageRead { key, after, began }: PageRead,
        page: Result<Page, Refusal>,
        shared: &mut Shared,
    ) {
        // After a cancellation, a repeated message may have opened it again.
        let is_its_page = |producer: &&mut Producer| producer.asked.scan.list.after == after;
        let Some(producer) = self.0.get_mut(&key).filter(is_its_page) else { return };
        let mut page = match page {
            Ok(page) => page,
            Err(refusal) => {
                self.cancel(key);
                return send(key, StreamMessage::End { position: after, refusal }, shared);
            }
        };
        page.staleness_ms = aged(page.staleness_ms, now.since(began));
        producer.asked.scan.advance(&mut page);
        producer.credit.spend(&page);
        (producer.reading, producer.heard) = (None, now);
        let has_more = page.more;
        send(key, StreamMessage::Item { after, page }, shared);
        if has_more { producer.read(now, key, shared) } else { self.cancel(key) }
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic, shared: &mut Shared) {
        self.0.retain(|key, producer| {
            if key.0 == shared.node {
                return true;
            }
            let Some(reported) = &mut producer.reading else {
                return now.since(producer.heard) < SILENCE_MAX;
            };
            if now.since(*reported) >= BUSY_INTERVAL {
                *reported = now;
                send(*key, StreamMessage::Busy, shared);
            }
            true
        });
    }
}

impl Producer {
    /// Starts reading the next page, unless a read is under way or the reader's credit is used up.
    fn read(&mut self, now: Monotonic, key: ProducerKey, shared: &mut Shared) {
        if self.reading.is_some() || !self.credit.is_left() {
            return;
        }
        self.reading = Some(now);
        let OpenStream { principal, trace, timeout, scan, shards, .. } = self.asked.clone();
        let left = timeout.saturating_sub(std::mem::take(&mut self.asked.waited));
        let context = Context { arrived: now, deadline: now + left, principal, trace };
        let read = PageRead { key, after: scan.list.after.clone(), began: now };
        shared.actions.push_back(Action::Read(Box::new((read, context, scan.next_page(), shards))));
    }
}

fn send((node, id): ProducerKey, message: StreamMessage, shared: &mut Shared) {
    shared.actions.push_back(Action::Send(node, id, message));
}
