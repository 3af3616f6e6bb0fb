//! Users and roles on a node: the copy that decides about requests, and its files. `changes` changes them.

pub(crate) mod changes;
mod copy;
pub(crate) mod files;

pub(crate) use copy::AccountsCopy;
pub(crate) use files::{RESET_FILE, remove};
pub use files::{ResetError, is_password_file_spent, reset_root};
