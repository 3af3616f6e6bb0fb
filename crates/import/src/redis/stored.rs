//! Recognises the parts of large Redis collections among ordinary keys, for commands that write keys to files.

use ringfort_request::redis::keys::{self, CollectionHead};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The value depends on no other key.
    Whole,
    /// The key of a collection whose elements are in pages.
    Owner,
    Page,
}

impl Stored {
    pub fn of(key: &[u8], value: &[u8]) -> Self {
        match CollectionHead::decode(value) {
            Some((head, _)) if head.pages.is_some() && keys::is_name(key) => Self::Owner,
            _ if value.starts_with(keys::MARKER) && keys::page_of(key).is_some() => Self::Page,
            _ => Self::Whole,
        }
    }
}
