//! Lists the keys page by page. A thread writes one page while the next is fetched.

use std::fs::File;
use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use ringfort_client::{Client, Identity, ListQuery};
use ringfort_types::limits::LIST_LIMIT_MAX;
use ringfort_types::request::Item;
use tokio::sync::mpsc;

use super::clock::Skew;
use super::destination::Destination;
use super::file::{self, FileFormat};
use super::import::joined;
use super::omitted::{self, Omitted};
use crate::cluster::Cluster;
use crate::error::{Error, escape};
use crate::time::now_ms;

const BUFFER_BYTES: usize = 256 << 10;

/// The items of a page, and the Unix time at which they have arrived.
type Page = (Vec<Item>, u64);

/// The export of all keys with a prefix.
pub struct Export {
    pub cluster: Cluster,
    pub prefix: Bytes,
    pub format: FileFormat,
    /// Whether streams and large Redis collections are left out. Otherwise they make the export fail.
    pub is_partial: bool,
    /// Whether the client has no credentials, so that it has no rights to check.
    pub is_anonymous: bool,
}

impl Export {
    /// Fails if the user may read only some of the keys.
    pub async fn prepare(&self) -> Result<(), Error> {
        if self.is_anonymous {
            return Ok(());
        }
        let user = self.cluster.attempt(async |client| client.whoami().await).await?;
        // Without any right, the server refuses the listing.
        if readable_prefixes(&user).is_empty() { Ok(()) } else { check_rights(&self.prefix, &user) }
    }

    /// Returns the number of exported keys, and what was left out. The export of a temporary file ends when `interruption` returns.
    pub async fn run(
        &self,
        (destination, file): (Destination, File),
        interruption: impl Future<Output = Error>,
    ) -> Result<(u64, Omitted), Error> {
        let ((queue, pages), format) = (mpsc::channel(1), self.format);
        let writing = tokio::task::spawn_blocking(move || write(file, format, pages));
        let listed = tokio::select! {
            biased;
            error = interruption, if destination.is_temporary() => Err(error),
            listed = list(self, queue) => listed,
        };
        let (written, listed) = (joined(writing.await), listed?);
        let file = written.map_err(|error| destination.unwritable(error))?;
        destination.finish(&file).map(|()| listed)
    }
}

/// A listing leaves out what the user may not read, and the export would look complete.
fn check_rights(prefix: &[u8], user: &Identity) -> Result<(), Error> {
    let readable = readable_prefixes(user);
    if user.kind == "none" || readable.iter().any(|granted| prefix.starts_with(granted)) {
        return Ok(());
    }
    if readable.is_empty() {
        return Err(Error::Failed(
            "permission_denied: the export would be incomplete, because you may no longer read any key".into(),
        ));
    }
    let names = readable.iter().map(|granted| format!("\"{}\"", escape(granted)));
    Err(Error::Failed(format!(
        "permission_denied: the export would be incomplete, because you may read only {}: choose one with --prefix",
        Vec::from_iter(names).join(", ")
    )))
}

fn readable_prefixes(user: &Identity) -> Vec<&[u8]> {
    let reading = user.grants.iter().filter(|grant| grant.allow.iter().any(|verb| verb == "read"));
    reading.filter_map(|grant| grant.prefix.as_deref()).collect()
}

/// Fills the queue until the listing ends or the writer fails. Returns the number of keys, and what was left out.
async fn list(export: &Export, queue: mpsc::Sender<Page>) -> Result<(u64, Omitted), Error> {
    let Export { ref cluster, ref prefix, is_partial, is_anonymous, .. } = *export;
    let mut query = ListQuery {
        prefix: prefix.clone(),
        // A page also ends at 4 MiB.
        limit: Some(LIST_LIMIT_MAX),
        ..ListQuery::default()
    };
    let (mut count, mut skew) = (0, None);
    let mut omitted = omitted::streams(cluster, prefix, is_partial).await?;
    loop {
        // A role can be narrowed at any time, so the rights are read after each page.
        let fetch = async |client: &Client| {
            let page = client.list(&query).await?;
            Ok((page, if is_anonymous { None } else { Some(client.whoami().await?) }))
        };
        let ((mut page, user), _) = cluster.call(fetch).await?;
        if let Some(user) = user {
            check_rights(prefix, &user)?;
        }
        omitted.take_from(&mut page.items);
        if !is_partial {
            omitted.refuse(prefix)?;
        }
        let keys = page.items.len() as u64;
        count += keys;
        query.cursor = page.next_cursor;
        if skew.is_none() && page.items.iter().any(|item| item.ttl_ms.is_some()) {
            skew = Some(Skew::measure(cluster).await?);
        }
        // The later of the two clocks dates the page, so that no key expires early.
        let listed_ms = now_ms() + skew.map_or(0, |skew| skew.behind.as_secs() * 1000);
        // A writer that has closed the queue returns its error.
        let is_closed = queue.send((page.items, listed_ms)).await.is_err();
        cluster.host.advance(keys);
        if is_closed || query.cursor.is_none() {
            return Ok((count, omitted));
        }
    }
}

/// Writes the pages. Without a first page, it writes no header either.
fn write(file: File, format: FileFormat, mut pages: mpsc::Receiver<Page>) -> io::Result<File> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
    let mut header = file::header(format);
    while let Some((items, listed_ms)) = pages.blocking_recv() {
        out.write_all(std::mem::take(&mut header).as_bytes())?;
        for item in &items {
            file::write_item(&mut out, format, item, listed_ms)?;
        }
        out.flush()?;
    }
    Ok(out.into_inner()?)
}
