//! What an export cannot hold: streams, and large Redis collections. An export is no snapshot, so the pages of a collection could be from
//! different moments.

use ringfort_client::Client;
use ringfort_request::redis::keys::INTERNAL;
use ringfort_status::text::counted;
use ringfort_types::request::Item;
use serde_json::{Value, json};

use super::retry::{Retries, Streak};
use crate::arguments::Connection;
use crate::commands::redis::Stored;
use crate::exit::Failure;
use crate::output;

/// The number of collections that the note names.
const NAMES_MAX: usize = 10;

/// Fails if a stream has this prefix.
pub(super) async fn refuse_streams(
    connection: &Connection,
    client: &Client,
    retries: &Retries,
    prefix: &[u8],
) -> Result<(), Failure> {
    let (mut cursor, mut streak) = (None::<String>, Streak::default());
    loop {
        let fetch = async || client.list_streams(prefix, cursor.as_deref()).await;
        let page = match connection.call_raw(client, fetch).await {
            Ok(page) => page,
            Err(error) if retries.wait(&mut streak, &error).await => continue,
            Err(error) => return Err(Failure::of_call(&error, connection.output)),
        };
        retries.handle_progress(&mut streak);
        if let Some(stream) = page.streams.first() {
            return Err(refusal("streams", &output::escape(&stream.name)));
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

fn refusal(kind: &str, example: &str) -> Failure {
    Failure::not_done(format_args!(
        "the export would be incomplete, because it cannot hold {kind}, such as \"{example}\". To copy everything, use `ringfort backup create`. To export the other keys, add --partial, or choose them with --prefix"
    ))
}

#[derive(Default)]
pub(super) struct Omitted {
    collections: u64,
    pages: u64,
    names: Vec<String>,
}

impl Omitted {
    /// Removes large collections and their pages from the items, and counts them.
    pub(super) fn take_from(&mut self, items: &mut Vec<Item>) {
        items.retain(|item| {
            match Stored::of(item.key.as_bytes(), &item.value) {
                Stored::Whole => return true,
                Stored::Page => self.pages += 1,
                Stored::Owner => {
                    self.collections += 1;
                    if self.names.len() < NAMES_MAX {
                        self.names.push(output::escape(item.key.as_bytes()));
                    }
                }
            }
            false
        });
    }

    /// Fails if data with this prefix was left out. Pages without their collection are being deleted, unless the prefix selects only pages.
    pub(super) fn refuse(&self, prefix: &[u8]) -> Result<(), Failure> {
        match self.names.first() {
            Some(name) => Err(refusal("large Redis collections", name)),
            None if self.pages > 0 && prefix.contains(&INTERNAL) => {
                Err(refusal("the pages of large Redis collections", &output::escape(prefix)))
            }
            None => Ok(()),
        }
    }

    /// The note for people and the counts for programs. `None`: nothing was left out.
    pub(super) fn report(&self) -> Option<(String, Value)> {
        let Self { collections, pages, names } = self;
        let more = if *collections > names.len() as u64 { ", …" } else { "" };
        let what = match (*collections, *pages) {
            (0, 0) => return None,
            (0, _) => format!("{} of large Redis collections", counted(*pages, "page")),
            (count, _) => {
                format!("{} ({}{more})", counted(count, "large Redis collection"), names.join(", "))
            }
        };
        let note = format!("the export omits {what}");
        Some((note, json!({ "redis_collections": collections, "redis_pages": pages })))
    }
}
