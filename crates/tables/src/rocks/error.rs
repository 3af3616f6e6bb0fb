//! The errors of RocksDB, which are texts.

use std::io::{Error, ErrorKind};

use ringfort_engine::TableError;

pub(super) fn database_error(error: rocksdb::Error) -> TableError {
    let kind = error.kind();
    let text = error.into_string();
    let says = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    match kind {
        _ if says(&["No space left on device", "Disk quota exceeded"]) => TableError::Full(text),
        rocksdb::ErrorKind::IOError if !says(&["No such file or directory"]) => {
            TableError::Disk(text)
        }
        _ => TableError::Damaged(text),
    }
}

pub(super) fn io_error(error: &Error) -> TableError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            TableError::Full(error.to_string())
        }
        _ => TableError::Disk(error.to_string()),
    }
}
