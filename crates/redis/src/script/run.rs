//! Compiles and runs a script for a database. The sandbox and its libraries know no database, so a [`Leader`](crate::Leader) can own them.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use mlua::{Function, Value, Variadic};

use super::interpreter::{Interpreter, Script};
use super::sandbox::{Sandbox, replace};
use super::source::{self, Digest};
use super::{calls, failure, json, meter, survey, values};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::program_limits::WORK_MAX;
use crate::reply::{Protocol, Reply, dispose_reply};

/// The cache is emptied when its scripts have this much text. Each script counts at least 1 KiB.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// The usual time of the compiler for each byte, in nanoseconds.
const COMPILE_WORK: usize = 50;
const TOO_COMPLEX: Error = Error::of(
    "ERR the script has too many names, constants or functions for the time limit: pass data in ARGV, or split the script",
);
/// The estimated time to prepare a run, in nanoseconds.
const RUN_WORK: usize = 4_000;

/// The words that a script sees as `KEYS` and `ARGV`.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) keys: &'a [Bytes],
    pub(super) arguments: &'a [Bytes],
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
            return Err(meter::out_of_memory().into());
        }
        let (host, this) = (db.leader.script_host, &mut db.leader.interpreter);
        if this.bytes >= CACHE_BYTES_MAX || this.sandbox.as_ref().is_some_and(|it| !it.shrink()) {
            *this = Interpreter::default();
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

impl Script {
    /// Runs the script with its keys and its other arguments.
    pub(super) fn run(
        &self,
        db: &mut Db<'_>,
        inputs: Inputs<'_>,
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

impl Sandbox {
    fn run(
        &self,
        db: &mut Db<'_>,
        script: &Function,
        Inputs { keys, arguments }: Inputs<'_>,
        may_write: bool,
    ) -> mlua::Result<Reply> {
        meter::spend(RUN_WORK)?;
        self.limit_memory()?;
        let lua = &self.lua;
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            let list = values::list(lua, words.iter().map(|word| values::string(lua, word)))?;
            replace(&self.globals, name, list)?;
        }
        json::reset(lua);
        self.generator.restart(db.random().next());
        let db = &RefCell::new(db);
        let result: Value = lua.scope(|scope| {
            for (name, raises) in [("call", true), ("pcall", false)] {
                let call = scope.create_function(move |lua, arguments: Variadic<Value>| {
                    let db = &mut db.borrow_mut();
                    match calls::call(db, &arguments, may_write)? {
                        Reply::Error(text) if raises => Err(failure::reply(text)),
                        reply => {
                            let value = values::from_reply(lua, &reply, db.protocol());
                            dispose_reply(reply);
                            db.release_all();
                            value
                        }
                    }
                })?;
                replace(&self.redis, name, Value::Function(call))?;
            }
            let setresp = scope
                .create_function(|_, version| calls::set_protocol(&mut db.borrow_mut(), version))?;
            replace(&self.redis, "setresp", Value::Function(setresp))?;
            self.launch.call(script)
        })?;
        values::to_reply(&result, db.borrow().protocol())
    }
}
