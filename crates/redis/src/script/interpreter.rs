//! A worker's sandbox, which is created for its first script, and the cache of compiled scripts.

use std::collections::BTreeMap;
use std::sync::Arc;

use mlua::Function;

use super::failure;
use super::sandbox::Sandbox;
use super::source::{Digest, Flags};
use crate::error::Error;

#[derive(Debug, Default)]
pub(crate) struct Interpreter {
    pub(super) scripts: BTreeMap<Digest, Script>,
    pub(super) bytes: usize,
    pub(super) sandbox: Option<Arc<Sandbox>>,
}

/// A compiled script.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) function: Function,
    pub(super) flags: Flags,
    pub(super) sandbox: Arc<Sandbox>,
}

impl Interpreter {
    pub(super) fn cached(&self, digest: &Digest) -> Option<Script> {
        self.scripts.get(digest).cloned()
    }
}

impl From<mlua::Error> for Error {
    fn from(error: mlua::Error) -> Self {
        format!("ERR {}", failure::describe(&error)).into()
    }
}
