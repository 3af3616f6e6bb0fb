//! What an export cannot hold: streams, large Redis collections, and hashes whose fields expire. An export is no snapshot, so the pages of
//! a collection could be from different moments.

use ringfort_client::Client;
use ringfort_request::redis::keys::{INTERNAL, is_revocation};
use ringfort_types::request::Item;

use crate::cluster::Cluster;
use crate::error::{Error, escape};
use crate::redis::Stored;

/// The number of collections, and of streams, whose names are kept.
const NAMES_MAX: usize = 10;

/// Counts the streams with this prefix. Unless the export is partial, the first stream makes it fail.
pub(super) async fn streams(
    cluster: &Cluster,
    prefix: &[u8],
    is_partial: bool,
) -> Result<Omitted, Error> {
    let (mut omitted, mut cursor) = (Omitted::default(), None::<String>);
    loop {
        let fetch = async |client: &Client| client.list_streams(prefix, cursor.as_deref()).await;
        let (page, _) = cluster.call(fetch).await?;
        if let Some(stream) = page.streams.first().filter(|_| !is_partial) {
            return Err(refusal("streams", &escape(&stream.name)));
        }
        omitted.streams += page.streams.len() as u64;
        let named = page.streams.iter().take(NAMES_MAX - omitted.stream_names.len());
        omitted.stream_names.extend(named.map(|stream| escape(&stream.name)));
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(omitted);
        }
    }
}

fn refusal(kind: &str, example: &str) -> Error {
    Error::Failed(format!(
        "the export would be incomplete, because it cannot hold {kind}, such as \"{example}\". To copy everything, use `ringfort backup create`. To export the other keys, add --partial, or choose them with --prefix"
    ))
}

/// The streams, the large Redis collections and their pages that an export has left out.
#[derive(Default)]
pub struct Omitted {
    pub collections: u64,
    pub pages: u64,
    /// The names of the first collections, escaped.
    pub names: Vec<String>,
    pub streams: u64,
    /// The names of the first streams, escaped.
    pub stream_names: Vec<String>,
}

impl Omitted {
    /// Removes large collections and their pages from the items, and counts them.
    pub(super) fn take_from(&mut self, items: &mut Vec<Item>) {
        // An import would refuse this key, which holds no data.
        items.retain(|item| !is_revocation(item.key.as_bytes()));
        items.retain(|item| {
            match Stored::of(item.key.as_bytes(), &item.value) {
                Stored::Whole => return true,
                Stored::Page => self.pages += 1,
                Stored::Owner => {
                    self.collections += 1;
                    if self.names.len() < NAMES_MAX {
                        self.names.push(escape(item.key.as_bytes()));
                    }
                }
            }
            false
        });
    }

    /// Fails if data with this prefix was left out. Pages without their collection are being deleted, unless the prefix selects only pages.
    pub(super) fn refuse(&self, prefix: &[u8]) -> Result<(), Error> {
        match self.names.first() {
            Some(name) => {
                Err(refusal("large Redis collections or hashes whose fields expire", name))
            }
            None if self.pages > 0 && prefix.contains(&INTERNAL) => {
                Err(refusal("the pages of large Redis collections", &escape(prefix)))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::{Key, Version};

    use super::*;

    #[test]
    fn an_export_is_complete_without_the_token_of_a_revocation() {
        let item = |key: &'static str| Item {
            key: Key::new(key).unwrap(),
            version: Version(1),
            value: "v".into(),
            ttl_ms: None,
        };
        let mut items = vec![item("{redis-functions}~f"), item("{redis-functions}~r")];
        let mut omitted = Omitted::default();
        omitted.take_from(&mut items);
        assert_eq!(items.len(), 1);
        assert_eq!(items[0].key.as_bytes(), b"{redis-functions}~f");
        assert!(omitted.refuse(b"{redis-functions}~").is_ok());
    }
}
