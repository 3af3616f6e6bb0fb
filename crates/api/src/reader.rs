//! Reads a stream for a caller, for every protocol. The permission is checked before and after each item.

use std::rc::Rc;

use ringfort_auth::{Caller, Verb};
use ringfort_request::{Context, List, Page, Refusal, Scan};
use ringfort_types::Key;

use crate::access::{Access, may_have_keys, retryable};
use crate::rules::listing::continues_after;
use crate::{Keys, Stream};

/// An item has at most this many keys.
pub(crate) const ITEM_KEYS_MAX: usize = 1000;
/// An item ends at this size: far below the 4 MiB that gRPC clients accept by default.
pub(crate) const ITEM_BYTES_MAX: usize = 256 << 10;

/// A scan of the keys that its caller may read.
pub(crate) struct Reader<'a, B> {
    backend: &'a B,
    access: &'a Access<'a>,
    scan: Scan,
    /// The backend's stream, at the same position.
    stream: Option<Box<dyn Stream + 'a>>,
    /// For whom the previous item was read.
    earlier: Rc<Caller>,
    has_begun: bool,
}

impl<'a, B: Keys> Reader<'a, B> {
    pub(crate) fn new(backend: &'a B, access: &'a Access<'a>, scan: Scan) -> Result<Self, Refusal> {
        let earlier = access.caller()?;
        Ok(Self { backend, access, scan, stream: None, earlier, has_begun: false })
    }

    /// The last key that was returned.
    pub(crate) fn position(&self) -> Option<&Key> {
        self.scan.list.after.as_ref()
    }

    /// Returns the next item, for a caller that was just confirmed. Fails if the caller has lost the right to any key that may still come,
    /// also while the item was read: otherwise the stream would look complete without those keys.
    pub(crate) async fn next(&mut self, context: &Context) -> Result<Page, Refusal> {
        let (backend, access) = (self.backend, self.access);
        self.check_caller()?;
        let mut page = self.read(context).await?;
        // What a router has received ahead is as old as its accounts may be. A stream completes only by present ones.
        if let Some(upstream) = backend.upstream()
            && self.has_begun
            && !page.more
            && context.principal.0.is_some()
        {
            upstream.refresh_accounts(context.deadline).await;
        }
        access.confirm(backend, context.deadline).await?;
        self.check_caller()?;
        continues_after(&page)?;
        self.scan.advance(&mut page);
        self.has_begun = true;
        Ok(page)
    }

    async fn read(&mut self, context: &Context) -> Result<Page, Refusal> {
        let (backend, access, scan) = (self.backend, self.access, &self.scan);
        let is_router = backend.upstream().is_some();
        if !is_router && !self.earlier.rights.allows(Verb::Read, &scan.list.prefix) {
            // Nothing is read ahead of such a caller, because keys have to be left out.
            self.stream = None;
            return access.list(backend, context, scan.next_page()).await;
        }
        if scan.list.max_staleness.is_some() {
            // Items that are read ahead would grow too old while they wait.
            return access.list(backend, context, scan.next_page()).await;
        }
        let stream = self.stream.get_or_insert_with(|| backend.scan(scan.clone()));
        if !is_router {
            return stream.next(context).await;
        }
        let next = async |context: &Context| stream.next(context).await;
        access.forward(backend, context, next).await.map_err(retryable)
    }

    fn check_caller(&mut self) -> Result<(), Refusal> {
        let caller = self.access.caller()?;
        still_reads(&caller, &self.earlier, &self.scan.list)?;
        self.earlier = caller;
        Ok(())
    }
}

/// Checks that a caller may read all of the rest of a listing that it could read earlier.
fn still_reads(caller: &Caller, earlier: &Caller, list: &List) -> Result<(), Refusal> {
    if earlier.rights.allows(Verb::Read, &list.prefix) {
        return caller.check(Verb::Read, &list.prefix);
    }
    let readable = earlier.rights.readable_within(&list.prefix);
    readable
        .filter(|prefix| may_have_keys(list, prefix))
        .try_for_each(|prefix| caller.check(Verb::Read, prefix))
}
