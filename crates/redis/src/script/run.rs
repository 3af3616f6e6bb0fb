//! Compiles and runs a script for a database.

use std::sync::Arc;

use bytes::Bytes;

use super::context::Context;
use super::hooks::native;
use super::hooks::stack::Value;
use super::interpreter::{Interpreter, Script};
use super::registry::Registry;
use super::source::{self, Digest, Flags, Form};
use super::{globals, meter, replies, survey, values};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::program_limits::WORK_MAX;
use crate::reply::{Protocol, Reply};
use crate::version::RedisVersion;

/// The cache is emptied when its scripts have this much text. Each script counts at least 1 KiB.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// The usual time of the compiler for each byte, in nanoseconds.
const COMPILE_WORK: usize = 50;
/// The most time that names which were chosen to collide may add for a library, in nanoseconds. Ordinary names take none of it. The bound
/// is wider than for a script, because libraries are large, and only a user who decides what all others run can load one.
const LIBRARY_COLLISION_WORK_MAX: u64 = 1_000_000_000;
const TOO_COMPLEX: Error = Error::of(
    "ERR the script has too many names, constants or functions for the time limit: pass data in ARGV, or split the script or library",
);
/// The estimated time to prepare a run, in nanoseconds.
const RUN_WORK: usize = 4_000;

/// The words that a script sees as `KEYS` and `ARGV`.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) keys: &'a [Bytes],
    pub(super) arguments: &'a [Bytes],
}

/// Takes a text from the cache, or compiles the text and adds it to the cache.
pub(super) fn compiled(db: &mut Db<'_>, id: (Form, Digest), text: &[u8]) -> Result<Arc<Script>> {
    if let Some(script) = db.leader.interpreter.cached(id) {
        return Ok(script);
    }
    let (flags, code) = match id.0 {
        Form::Script => source::parse(text)?,
        Form::Library => (Flags::default(), source::parse_library(text)?.1),
    };
    meter::measure(db, |db| {
        // A large library must not make its call long before it is in the cache, or each call would compile it again.
        meter::spend(COMPILE_WORK * code.len().min(source::BYTES_MAX))?;
        let mut cost = survey::cost(code)?;
        if id.0 == Form::Library && cost.collision_work <= LIBRARY_COLLISION_WORK_MAX {
            cost.work -= cost.collision_work;
        }
        // The rest of the time is for the survey, and for a new sandbox.
        if cost.work > WORK_MAX * 3 / 4 {
            return Err(TOO_COMPLEX);
        } else if cost.bytes > meter::memory_bytes() as u64 {
            return Err(meter::out_of_memory().into());
        }
        let version = RedisVersion::new(db.leader.clock_id.is_some());
        let this = &mut db.leader.interpreter;
        if this.bytes >= CACHE_BYTES_MAX || this.sandbox.as_ref().is_some_and(|it| !it.shrink()) {
            *this = Interpreter::default();
        }
        let sandbox = match &this.sandbox {
            Some(sandbox) => Arc::clone(sandbox),
            None => Arc::clone(this.sandbox.insert(Arc::new(globals::new_sandbox(version)?))),
        };
        meter::advance(0, cost.work);
        meter::spend(0)?;
        let script = Arc::new(Script { function: sandbox.compile(code)?, flags, sandbox });
        this.bytes += code.len().max(1024);
        this.scripts.insert(id, Arc::clone(&script));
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
        self.enter(db, inputs, self.flags.permit(may_write)?, None)
    }

    /// With a registry, runs the top level of a library, and then the wanted function if its flags permit that.
    pub(super) fn enter(
        &self,
        db: &mut Db<'_>,
        inputs: Inputs<'_>,
        may_write: bool,
        mut registry: Option<&mut Registry>,
    ) -> Result<Reply> {
        let is_first_writer = db.running.removes_first.is_none();
        db.begin_script();
        db.running.script_protocol = Some(Protocol::Resp2);
        let reply = meter::measure(db, |db| {
            let reply = self.call(db, inputs, may_write, registry.as_deref_mut());
            if !self.sandbox.shrink() {
                db.leader.interpreter = Interpreter::default();
            }
            reply
        });
        db.running.script_protocol = None;
        if registry.and_then(|it| it.chosen).unwrap_or(self.flags).allows_oom && is_first_writer {
            db.running.removes_first = db.running.removes_first.map(|_| true);
        }
        reply
    }

    fn call(
        &self,
        db: &mut Db<'_>,
        inputs: Inputs<'_>,
        may_write: bool,
        registry: Option<&mut Registry>,
    ) -> Result<Reply> {
        const GLOBALS: usize = 0;
        const SCRIPT: usize = 1;
        const ERROR_HANDLER: usize = 2;
        const CALLED: usize = 3;
        let sandbox = &*self.sandbox;
        meter::spend(RUN_WORK)?;
        sandbox.limit_memory()?;
        let called = if registry.is_some() { &sandbox.run_library } else { &self.function };
        let arguments = (&sandbox.globals, &self.function, &sandbox.error_handler, called);
        native::enter(&sandbox.lua, arguments, |stack| {
            let Value::Table(globals) = stack.argument(GLOBALS) else {
                unreachable!("the globals are a table")
            };
            if registry.is_some() {
                stack.push_argument(SCRIPT)?;
            }
            for words in [inputs.keys, inputs.arguments] {
                values::push_list(stack, words, |stack, word| values::push_string(stack, word))?;
            }
            // A function gets its inputs as arguments, and must not see those of an earlier script.
            if registry.is_some() {
                stack.push_nil().and_then(|()| stack.push_nil())?;
            }
            stack.replace_fields(globals, [c"KEYS", c"ARGV"])?;
            let result =
                stack.call(CALLED, ERROR_HANDLER, &mut Context::new(db, may_write, registry))?;
            replies::of(stack, result, db.protocol())
        })
    }
}
