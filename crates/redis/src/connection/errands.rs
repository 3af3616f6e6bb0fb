//! The requests that precede a request with functions: the [lookup](super::lookup) for `FCALL`, and the revocation for `FUNCTION`.

use ringfort_request::Refusal;
use ringfort_request::redis::{Ending, RedisAnswer, RedisRequest};
use ringfort_types::Monotonic;

use super::exchange::{Exchange, Verdict, error_of};
use super::lookup::Lookup;
use super::{Connection, Sessions};
use crate::command::Command;
use crate::functions::{after_revocation, revoking};
use crate::reply::Reply;

impl Connection {
    /// Begins the next errand, or fails the first program. Returns whether the waiting programs can be sent instead.
    pub(super) fn prepare_functions(&mut self, now: Monotonic, sessions: &mut Sessions) -> bool {
        let queue = &self.pipeline.queue;
        if self.lookup.is_none() {
            let calls = (self.client.database, &queue.programs);
            self.lookup = Lookup::begin(now, calls, &sessions.libraries).map(Box::new);
        }
        if let Some(error) = self.lookup.as_ref().and_then(|lookup| lookup.error())
            && queue.entries.first().is_some_and(|it| it.flags & Command::OF_FUNCTIONS != 0)
        {
            let reply = Reply::error(error.to_owned());
            self.finish_first_with(&reply);
            return false;
        }
        let revoked = self.revocation.as_ref().and_then(|it| it.databases.last());
        let request = revoked.map(|database| revoking(*database, 0));
        let Some(request) = request.or_else(|| self.lookup.as_ref()?.request(&queue.programs))
        else {
            return true;
        };
        let request = RedisRequest { session: sessions.name_read(), ..request };
        self.exchange.insert(Exchange::new(now, request)).is_errand = true;
        false
    }

    /// Adds the results of the errands to the request of the waiting programs.
    pub(super) fn add_libraries(&self, request: &mut RedisRequest) {
        request.library_note = self.revocation.as_ref().map(|it| after_revocation(it.token));
        if let Some(lookup) = &self.lookup {
            lookup.add_to(request);
        }
    }

    #[cold]
    pub(super) fn handle_errand(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        result: Result<RedisAnswer, Refusal>,
    ) {
        let Some(exchange) = &mut self.exchange else { return };
        let verdict = result.as_ref().err().map(|refusal| exchange.handle_refusal(now, refusal));
        if verdict == Some(Verdict::Retry) {
            return;
        }
        self.exchange = None;
        // This node may be cut off, so the client should try another node. If other programs wait too, their result decides that.
        let is_of_functions = |flags: u16| flags & Command::OF_FUNCTIONS != 0;
        if matches!(verdict, Some(Verdict::GiveUp(_)))
            && self.pipeline.queue.entries.iter().all(|it| is_of_functions(it.flags))
        {
            (self.is_closing, self.exclusive) = (true, None);
        }
        let reply = result.map(|answer| answer.replies).map_err(|refusal| error_of(&refusal));
        match (&mut self.lookup, &mut self.revocation, reply) {
            (Some(lookup), _, reply) => lookup.finish(reply, &mut sessions.libraries),
            (None, Some(revocation), Ok(_)) => _ = revocation.databases.pop(),
            (None, _, Err(error)) => self.finish_first_with(&Reply::error(error)),
            (None, None, Ok(_)) => {}
        }
    }

    /// Takes what the answer to the waiting programs says about their libraries.
    pub(super) fn note_libraries(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        answer: &RedisAnswer,
    ) {
        let Some(lookup) = &mut self.lookup else { return };
        if answer.library_epoch != 0 {
            sessions.libraries.handle_epoch(self.client.database, answer.library_epoch);
        }
        match answer.ending {
            Some(Ending::NeedsLibraries(())) => lookup.handle_lack(now, &mut sessions.libraries),
            // The later programs may wait for any time.
            Some(Ending::Blocked(_)) => self.lookup = None,
            _ => {}
        }
    }
}
