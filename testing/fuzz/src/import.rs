//! The files of `ringfort kv import`.

use std::io::Cursor;

use ringfort_types::Version;
use ringfort_types::request::Item;

use crate::file::{self, FileFormat, Hints, ReadError, Rows};

/// What the parsers use of their crate.
pub(crate) mod error {
    pub(crate) fn escape(bytes: &[u8]) -> String {
        ringfort_status::text::escape(bytes, true)
    }
}

/// The rows of the input have to survive an export and an import in each format.
pub(crate) fn read(input: &[u8]) -> bool {
    let items = items_of(input.to_vec());
    for format in [FileFormat::Jsonl, FileFormat::Csv] {
        let mut export = file::header(format).as_bytes().to_vec();
        for item in &items {
            file::write_item(&mut export, format, item, 0).expect("memory takes it");
        }
        assert_eq!(items_of(export), items, "{format:?}");
    }
    !items.is_empty()
}

/// Like the check before an import, it goes on behind a bad row.
fn items_of(bytes: Vec<u8>) -> Vec<Item> {
    let (mut items, hints) = (Vec::new(), Hints::default());
    let Ok(mut rows) = Rows::open(Box::new(Cursor::new(bytes)), &hints) else {
        return items;
    };
    loop {
        match rows.next() {
            Ok(Some(row)) => {
                let ttl_ms =
                    row.ttl.map(|ttl| u64::try_from(ttl.as_millis()).expect("it is limited"));
                items.push(Item { key: row.key, value: row.value, version: Version(1), ttl_ms });
            }
            Err(ReadError::Row(_)) => {}
            Ok(None) | Err(_) => return items,
        }
    }
}
