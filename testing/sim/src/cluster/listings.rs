//! Listings, page by page: all keys of one era, or all keys, over all shards. Each page may come from another node.
//! Half of them are streams, whose items may be read ahead: the request of an item counts from the beginning of the stream.
//!
//! A page is recorded as reads. Each item was current at some time during the request. Each key of that range that the
//! page lacks was absent at some time during it, because a key that existed throughout has to appear. So the checker
//! verifies listings together with everything else, and this module checks their order only.

use std::collections::BTreeSet;

use ringfort_check::{Event as Asking, Operation, Outcome};
use ringfort_request::{Code, Page};
use ringfort_sim_random::Random;

use super::Run;
use super::clients::Wake;
use super::mix::{MILLI, Mix, SECOND, about};
use super::node::Reply;
use super::queue::Event;
use super::report::{Count, Violation};
use super::{calls, quotas, sweeper};

/// A listing in progress.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    /// The era to list; `None` for all keys.
    pub(super) era: Option<u64>,
    /// The last key of the previous page.
    pub(super) after: Option<String>,
    pub(super) limit: usize,
    pub(super) bytes_max: usize,
    pub(super) reverse: bool,
    /// For a stream: when it was first requested.
    pub(super) stream: Option<u64>,
}

impl Listing {
    pub(super) fn choose(random: &mut Random, era: u64, stream: Option<u64>) -> Self {
        let era = era.saturating_sub(u64::from(random.one_in(4)));
        let limit = [1 + random.index(6), 100][random.index(2)];
        let bytes_max = [200, 4 << 20][random.index(2)];
        Self { era: Some(era), after: None, limit, bytes_max, reverse: false, stream }
    }

    fn precedes(&self, one: &str, other: &str) -> bool {
        if self.reverse { other < one } else { one < other }
    }

    pub(super) fn prefix(&self) -> String {
        self.era.map_or_default(|era| format!("s{era}."))
    }

    /// The keys that the listing has to contain if they exist: all keys that clients may have written.
    fn keys(&self, mix: &Mix, history: &[Asking]) -> BTreeSet<String> {
        match self.era {
            Some(era) => (0..mix.keys).map(|name| format!("s{era}.{name}")).collect(),
            None => history.iter().map(|event| event.key.clone()).collect(),
        }
    }
}

fn broken(what: String) -> Violation {
    Violation { name: "listings_are_in_order", what }
}

/// The items of a page with key, value and version.
///
/// # Errors
/// The items are out of order or do not belong to the listing.
fn items(listing: &Listing, page: &Page) -> Result<Vec<(String, String, u64)>, Violation> {
    let mut before = listing.after.clone();
    let mut items = Vec::new();
    for item in &page.items {
        let key = String::from_utf8_lossy(item.key.as_bytes()).into_owned();
        let follows = before.as_ref().is_none_or(|before| listing.precedes(before, &key));
        if !follows || !key.starts_with(&listing.prefix()) {
            return Err(broken(format!("{listing:?} shows {key} after {before:?}")));
        }
        before = Some(key.clone());
        items.push((key, calls::name_of(&item.value), item.version.0));
    }
    if page.items.len() > listing.limit || (page.more && page.items.is_empty()) {
        return Err(broken(format!("{listing:?}: {} items, more: {}", items.len(), page.more)));
    }
    Ok(items)
}

impl Run {
    /// Handles the answer to a request for a page.
    pub(super) fn handle_page(&mut self, client: usize, reply: &Reply) -> Result<(), Violation> {
        let Some((listing, invoked)) = self.clients.listing(client) else { return Ok(()) };
        let page = match (&reply.page, &reply.results) {
            (Some(page), _) => page,
            (None, Err(refusal))
                if matches!(refusal.code, Code::Unavailable | Code::Timeout | Code::Overloaded) =>
            {
                return self.finish_call(client, None, None);
            }
            _ => return Err(broken(format!("{listing:?} was answered with {reply:?}"))),
        };
        let items = items(&listing, page)?;
        self.totals.add(Count::Pages, 1);
        self.record_page(client, &listing, listing.stream.unwrap_or(invoked), &items, page.more);
        if page.more {
            let after = items.into_iter().next_back().map(|(key, _, _)| key);
            let request = self.clients.next_page(client, after, self.machines.len());
            // A pause lets the stream rest, and a script would then miss the failure of a producer.
            let may_pause = listing.stream.is_some() && !self.healed && !self.clients.script_only;
            let is_slow = may_pause && self.random.one_in(16);
            let at = self.now + about(&mut self.random, if is_slow { 2 * SECOND } else { MILLI });
            self.queue.push(at, Event::Client { client, wake: Wake::Again(request) });
            return Ok(());
        }
        self.totals.add(Count::Listings, 1);
        self.finish_call(client, Some(Vec::new()), None)
    }

    fn record_page(
        &mut self,
        client: usize,
        listing: &Listing,
        invoked: u64,
        items: &[(String, String, u64)],
        more: bool,
    ) {
        let last = items.last().filter(|_| more).map(|(key, _, _)| key.as_str());
        let keys = listing.keys(&self.mix, &self.clients.history);
        let missing = keys.into_iter().filter(|key| {
            listing.after.as_ref().is_none_or(|after| listing.precedes(after, key))
                && last.is_none_or(|last| listing.precedes(key, last))
                && !items.iter().any(|(shown, _, _)| shown == key)
        });
        let missing: Vec<_> = missing.map(|key| (key, Outcome::Absent)).collect();
        // The sweeper, the tenants and the Redis clients check their own keys.
        let is_checked = |key: &str| {
            !key.starts_with(sweeper::PREFIX)
                && !key.starts_with(super::lasting::requests::PREFIX)
                && !key.starts_with(quotas::PREFIX)
                && !key.as_bytes().starts_with(ringfort_request::redis::keys::PREFIX)
        };
        let shown =
            items.iter().filter(|(key, ..)| is_checked(key)).map(|(key, value, version)| {
                (key.clone(), Outcome::Found { value: value.clone(), version: *version })
            });
        for (key, outcome) in missing.into_iter().chain(shown) {
            self.clients.history.push(Asking {
                client: u32::try_from(client).unwrap_or(u32::MAX),
                key,
                operation: Operation::Get,
                invoked_us: invoked / 1_000,
                returned_us: self.now / 1_000 + 1,
                outcome,
                batch: None,
                staleness_us: None,
                write: None,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ringfort_request::Item;
    use ringfort_types::{Key, Version};

    fn page(keys: &[&str], more: bool) -> Page {
        let item = |key: &&str| Item {
            key: Key::new(key.as_bytes().to_vec()).unwrap(),
            version: Version(1),
            value: Bytes::new(),
            ttl_ms: None,
        };
        Page { items: keys.iter().map(item).collect(), more, staleness_ms: None }
    }

    #[test]
    fn pages_in_disorder_are_refused() {
        let after = Some("s1.1".to_owned());
        let listing =
            Listing { era: Some(1), after, limit: 2, bytes_max: 100, reverse: false, stream: None };
        assert!(items(&listing, &page(&["s1.10", "s1.2"], true)).is_ok());
        assert!(items(&listing, &page(&[], false)).is_ok());
        for (keys, more) in [
            (&["s1.2", "s1.10"][..], false),
            (&["s1.1"], false),
            (&["s1.2", "s1.2"], false),
            (&["s2.0"], false),
            (&["s1.2", "s1.3", "s1.4"], false),
            (&[], true),
        ] {
            assert!(items(&listing, &page(keys, more)).is_err(), "{keys:?}");
        }
    }
}
