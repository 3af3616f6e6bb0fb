//! Reads all Redis keys of a cluster without faults, and waits until the sweeper has removed the pages of deleted collections.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_node::KeyRequest;
use ringfort_request::redis::keys;
use ringfort_request::{Consistency, List, Page};
use ringfort_types::Key;

use super::{Database, FIRST};
use crate::cluster::Run;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::node::{ClientRequest, Reply};
use crate::cluster::queue::Event;
use crate::cluster::report::Violation;

/// The number of the audit and of scripts among the clients.
pub(super) const CLIENT: usize = FIRST + 64;
/// The time within which all pages have to be swept.
const SWEEP: u64 = 30 * SECOND;
const TIMEOUT: u64 = 10 * SECOND;

impl Run {
    /// A listing is no snapshot, and keys still expire, so a finding counts only if it lasts.
    pub(in crate::cluster) fn swept_database(&mut self) -> Result<Database, Violation> {
        let deadline = self.now + SWEEP;
        loop {
            let database = Database(self.list_all(keys::PREFIX)?);
            match database.check_pages() {
                Err(_) if self.now < deadline => self.idle(SECOND)?,
                checked => return checked.map(|()| database),
            }
        }
    }

    /// Processes the next event. If that is a reply for [`CLIENT`], returns the reply with the number of its request.
    pub(super) fn step_or_reply(&mut self) -> Result<Option<(u64, Reply)>, Violation> {
        if matches!(self.queue.peek(), Some((_, Event::Reply { client: CLIENT, .. })))
            && let Some((at, Event::Reply { request, reply, .. })) = self.queue.pop()
        {
            self.now = self.now.max(at);
            return Ok(Some((request, reply)));
        }
        self.step().map(|()| None)
    }

    /// Lists the keys with a prefix, and their values.
    pub(in crate::cluster) fn list_all(
        &mut self,
        prefix: &[u8],
    ) -> Result<BTreeMap<Bytes, Bytes>, Violation> {
        let (mut all, mut after, mut answered) = (BTreeMap::new(), None, self.now);
        while self.now < answered + 6 * TIMEOUT {
            let Some(Page { items, more, .. }) = self.list_page(prefix, after.clone())? else {
                self.idle(100 * MILLI)?;
                continue;
            };
            (after, answered) = (items.last().map(|item| item.key.clone()), self.now);
            all.extend(items.into_iter().map(|item| (item.key.to_bytes(), item.value)));
            if !more {
                return Ok(all);
            }
        }
        let what = format!("the keys cannot be listed\n{}", self.describe());
        Err(Violation { name: "liveness", what })
    }

    pub(super) fn list_page(
        &mut self,
        prefix: &[u8],
        after: Option<Key>,
    ) -> Result<Option<Page>, Violation> {
        let body = KeyRequest::List(List {
            prefix: Bytes::copy_from_slice(prefix),
            start: Bytes::new(),
            end: None,
            after,
            limit: 200,
            bytes_max: 1 << 20,
            keys_only: false,
            reverse: false,
            of_streams: false,
            max_staleness: None,
            consistency: Consistency::Linearizable,
        });
        let (nodes, sent) = (Vec::from_iter(self.running()), self.now);
        let (node, timeout) =
            (nodes[self.random.index(nodes.len())], Duration::from_nanos(TIMEOUT));
        self.arrive_request(
            node,
            ClientRequest { client: CLIENT, request: sent, timeout, body, stream: None },
        );
        while self.now < sent + TIMEOUT {
            if let Some((_, reply)) = self.step_or_reply()?.filter(|(request, _)| *request == sent)
            {
                return Ok(reply.page);
            }
        }
        Ok(None)
    }
}
