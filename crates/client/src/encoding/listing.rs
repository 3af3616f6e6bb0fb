//! The query and the page of a listing.

use bytes::Bytes;
use ringfort_types::request::{Consistency, Item};

/// The parameters of a listing.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Lists only keys with this prefix. Empty: all keys.
    pub prefix: Bytes,
    /// The first key, inclusive. Empty: from the beginning.
    pub start: Bytes,
    /// The end, exclusive. `None`: to the last key.
    pub end: Option<Bytes>,
    /// The maximum number of items on a page: 1 to 10,000. The server's default is 100.
    pub limit: Option<usize>,
    /// The cursor of the previous page. All other parameters must be the same as for that page.
    pub cursor: Option<String>,
    /// Lists the keys without their values.
    pub keys_only: bool,
    /// The consistency of the read.
    pub consistency: Consistency,
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct ListPage {
    /// The items, in byte order of their keys.
    pub items: Vec<Item>,
    /// The cursor of the next page. `None`: this is the last page.
    pub next_cursor: Option<String>,
}
