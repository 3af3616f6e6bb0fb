//! A worker's sandbox, which is created for its first script, and the cache of compiled scripts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mlua::Function;

use super::sandbox::Sandbox;
use super::source::{self, Digest, Flags};
use super::{failure, meter, survey};
use crate::db::{Db, WORK_MAX};
use crate::error::{Error, Result};
use crate::reply::{Protocol, Reply};

/// The cache is emptied when its scripts have this much text. Each script counts at least 1 KiB.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// The usual time of the compiler for each byte, in nanoseconds.
const COMPILE_WORK: usize = 50;
const TOO_COMPLEX: Error = Error::of(
    "ERR the script has too many names, constants or functions for the time limit: pass data in ARGV, or split the script",
);

#[derive(Debug, Default)]
pub(crate) struct Interpreter {
    scripts: BTreeMap<Digest, Script>,
    bytes: usize,
    sandbox: Option<Arc<Sandbox>>,
}

/// A compiled script.
#[derive(Clone, Debug)]
pub(super) struct Script {
    function: Function,
    flags: Flags,
    sandbox: Arc<Sandbox>,
}

impl Interpreter {
    pub(super) fn cached(&self, digest: &Digest) -> Option<Script> {
        self.scripts.get(digest).cloned()
    }

    /// Compiles a script, and adds it to the cache.
    pub(super) fn compile(db: &mut Db<'_>, digest: Digest, text: &[u8]) -> Result<Script> {
        let (flags, code) = source::parse(text)?;
        meter::measure(db, |db| {
            meter::spend(COMPILE_WORK * code.len())?;
            let cost = survey::cost(code)?;
            // The rest of the time is for the survey, and for a new sandbox.
            if cost.work > WORK_MAX * 3 / 4 {
                return Err(TOO_COMPLEX);
            } else if cost.bytes > meter::memory_bytes() as u64 {
                return Err(failure::out_of_memory().into());
            }
            let (host, this) = (db.leader.script_host, &mut db.leader.interpreter);
            if this.bytes >= CACHE_BYTES_MAX || this.sandbox.as_ref().is_some_and(|it| !it.shrink())
            {
                *this = Self::default();
            }
            let sandbox = match &this.sandbox {
                Some(sandbox) => Arc::clone(sandbox),
                None => Arc::clone(this.sandbox.insert(Arc::new(Sandbox::new(host)?))),
            };
            meter::advance(0, cost.work);
            meter::spend(0)?;
            let script = Script { function: sandbox.compile(code)?, flags, sandbox };
            this.bytes += code.len().max(1024);
            this.scripts.insert(digest, script.clone());
            Ok(script)
        })
    }
}

impl Script {
    /// Runs the script with its keys and its other arguments.
    pub(super) fn run(
        &self,
        db: &mut Db<'_>,
        inputs: (&[Bytes], &[Bytes]),
        may_write: bool,
    ) -> Result<Reply> {
        if !may_write && self.flags.writes == Some(true) {
            return Err(Error::of(
                "ERR Can not execute a script with write flag using *_ro command.",
            ));
        }
        let may_write = self.flags.writes.unwrap_or(may_write);
        let is_first_writer = db.running.removes_first.is_none();
        db.begin_script();
        db.running.script_protocol = Some(Protocol::Resp2);
        let reply = meter::measure(db, |db| {
            let reply = self.sandbox.run(db, &self.function, inputs, may_write);
            if !self.sandbox.shrink() {
                db.leader.interpreter = Interpreter::default();
            }
            Ok(reply?)
        });
        db.running.script_protocol = None;
        if self.flags.allows_oom && is_first_writer {
            db.running.removes_first = db.running.removes_first.map(|_| true);
        }
        reply
    }
}

impl From<mlua::Error> for Error {
    fn from(error: mlua::Error) -> Self {
        format!("ERR {}", failure::describe(&error)).into()
    }
}
