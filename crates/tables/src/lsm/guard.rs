//! Calls into `lsm-tree`: its errors and panics become [`TableError`]s.

use std::any::Any;
use std::io::{Error, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};

use ringfort_engine::TableError;

/// The system's number of "input/output error".
const EIO: i32 = 5;

/// Calls the library. It panics on some damaged files, and from then on its locks are poisoned. So
/// all later calls for the same tables fail as well.
pub(super) fn guarded<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, TableError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| library_error(&error)),
        Err(panic) => Err(TableError::Damaged(message(&*panic))),
    }
}

/// Calls the library to read only. An unreadable place of the disk is damage of these tables, and no
/// reason to end the process.
pub(super) fn reading<T>(call: impl FnOnce() -> lsm_tree::Result<T>) -> Result<T, TableError> {
    let mut is_unreadable = false;
    let result = guarded(|| {
        call().inspect_err(|error| {
            let lsm_tree::Error::Io(error) = error else { return };
            is_unreadable = error.raw_os_error() == Some(EIO);
        })
    });
    match result {
        Err(TableError::Disk(reason)) if is_unreadable => Err(TableError::Damaged(reason)),
        result => result,
    }
}

fn library_error(error: &lsm_tree::Error) -> TableError {
    match error {
        lsm_tree::Error::Io(error) => io_error(error),
        lsm_tree::Error::ChecksumMismatch { .. } => {
            TableError::Damaged("a block has a wrong checksum".to_owned())
        }
        error => TableError::Damaged(error.to_string()),
    }
}

/// The meaning of an I/O error. A missing or short file is damage, and so is a position in it that the
/// system refuses.
pub(super) fn io_error(error: &Error) -> TableError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            TableError::Full(error.to_string())
        }
        ErrorKind::NotFound
        | ErrorKind::UnexpectedEof
        | ErrorKind::InvalidData
        | ErrorKind::InvalidInput
        | ErrorKind::NotADirectory
        | ErrorKind::IsADirectory => TableError::Damaged(error.to_string()),
        _ => TableError::Disk(error.to_string()),
    }
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("the files cannot be read").to_owned()
}
