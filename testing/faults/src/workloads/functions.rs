//! Redis clients that call a function while its library is replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use ringfort_check::{Library, Outcome};

use crate::caller::Caller;
use crate::redis_caller::RedisCaller;
use crate::round::broken;

/// Increments the key `cached`.
pub(crate) const INCREMENT: &str = "FCALL increment 0";

/// What the clients of a round know about the library.
#[derive(Clone, Default)]
pub(crate) struct Functions(Arc<Mutex<Library>>);

impl Functions {
    /// Replaces the library. `None`: the load was not acknowledged. Each later loader needs a higher number.
    pub(crate) fn load(&self, caller: &mut Caller, redis: &mut RedisCaller) -> Result<Option<()>> {
        let version = caller.next_number();
        let functions =
            [("version", &*version.to_string()), ("increment", "redis.call('incr','cached')")].map(
                |(name, result)| {
                    format!("redis.register_function('{name}',function()return({result})end)")
                },
            );
        self.library().begin_load(version, caller.now_us());
        let reply = redis
            .call(&format!("FUNCTION LOAD REPLACE #!lua\tname=round\n{}", functions.join("\n")))?;
        match reply {
            Ok(_) => self.library().handle_loaded(version, caller.now_us()),
            Err(Outcome::NotApplied) => self.library().handle_refused(version).map_err(broken)?,
            Err(_) => {}
        }
        Ok(reply.ok().map(drop))
    }

    pub(crate) fn call(&self, caller: &Caller, redis: &mut RedisCaller) -> Result<()> {
        let sent_us = caller.now_us();
        let Ok(words) = redis.call("FCALL version 0")? else { return Ok(()) };
        caller.count_served();
        let version = words.concat().parse().context("a version")?;
        self.library().handle_call(version, sent_us, caller.now_us()).map_err(broken)
    }

    fn library(&self) -> MutexGuard<'_, Library> {
        // The panic of a client fails the round anyway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
