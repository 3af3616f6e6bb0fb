//! A file in a store of any kind, and the errors of a write or a delete that all kinds of stores report in the same words.

use std::path::PathBuf;

use crate::Error;

/// The end of the name of every file.
pub(crate) const EXTENSION: &str = ".rfb";

/// A file in a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    /// Relative to the store.
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The files that a store has refused to delete.
#[derive(Default)]
pub(super) struct Undeleted {
    /// The messages about the first files.
    reasons: Vec<String>,
    count: usize,
}

impl Undeleted {
    const REASONS_MAX: usize = 3;

    /// Notes the refusal of one file, and passes on the failure of the whole store.
    pub(super) fn note(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        let Err(Error::File(reason)) = result else { return result };
        self.count += 1;
        if self.reasons.len() < Self::REASONS_MAX {
            self.reasons.push(reason);
        }
        Ok(())
    }

    pub(super) fn into_result(mut self) -> Result<(), Error> {
        if self.count > self.reasons.len() {
            self.reasons.push(format!("in all, {} files cannot be deleted", self.count));
        }
        if self.count == 0 { Ok(()) } else { Err(Error::File(self.reasons.join("; "))) }
    }
}

pub(super) fn created_meanwhile(name: &str) -> Error {
    Error::Target(format!(
        "{name} was created by another process meanwhile, and a backup replaces no file: give each backup its own name, or give a directory"
    ))
}
