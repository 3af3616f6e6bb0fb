//! Records and traces the requests of Redis connections. A request is one attempt to run a connection's pipelined commands at the leader.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ringfort_auth::audit::Actor;
use ringfort_request::{Refusal, Stages};
use ringfort_status::diagnostics::{KeyName, RequestRecord};
use ringfort_types::{Monotonic, ShardId};

use crate::Serving;
use crate::diagnostics::{Diagnostics, Recorder, SpanIds, Timeline, TracedRequest};
use crate::http::request::request_id::RequestIds;
use crate::recording::{self, micros};

/// What only a record needs to know about a request.
pub struct RedisDetails {
    /// The name of the first command.
    pub command: &'static str,
    pub commands: usize,
    /// The first key of that command, with the prefix of its database. Empty: the command has no key.
    pub key: Bytes,
    pub shard: ShardId,
    pub actor: Actor,
}

/// The recorder of one worker's Redis connections.
pub struct RedisRecorder {
    recorder: Recorder,
    ids: RequestIds,
}

impl RedisRecorder {
    /// The ids of requests begin at `seed`.
    #[must_use]
    pub fn new(diagnostics: &Diagnostics, seed: u64) -> Self {
        Self { recorder: Recorder::new(diagnostics, seed), ids: RequestIds::new(seed) }
    }

    /// Ends a request. `details` is called only if the request is slow, has failed, is sampled or is logged.
    pub fn record(
        &self,
        backend: &impl Serving,
        (arrived, elapsed): (Monotonic, Duration),
        stages: Stages,
        refusal: Option<&Refusal>,
        details: impl FnOnce() -> RedisDetails,
    ) {
        let (number, now) = (self.ids.next_number(), arrived + elapsed);
        let diagnostics = &self.recorder.diagnostics;
        let is_kept = self.recorder.wants(now, elapsed, refusal.is_some());
        let traced = diagnostics.tracing.as_ref().and_then(|(sampling, queue)| {
            let ids = SpanIds::new(number, None);
            let is_wanted = elapsed >= sampling.slow || sampling.takes(&ids);
            ((is_wanted || refusal.is_some()) && queue.admit(!is_wanted)).then_some((queue, ids))
        });
        let is_logged = recording::is_logged();
        if !is_kept && !is_logged && traced.is_none() {
            return;
        }
        let RedisDetails { command, commands, key, shard, actor } = details();
        let (node, duration_us) = (backend.own_name(), micros(elapsed));
        let name = |number| backend.node_name(number).unwrap_or_else(|| format!("#{number}"));
        let (stages, blame) =
            Timeline { node: &node, duration: duration_us, received: 0, stages }.lay_out(name);
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut record = RequestRecord {
            node,
            request_id: format!("{number:016x}"),
            trace_id: traced.as_ref().map(|(_, ids)| format!("{:032x}", ids.trace_id)),
            began_unix_us: micros(unix.saturating_sub(elapsed)),
            duration_us,
            operation: command.to_owned(),
            batch_size: (commands > 1).then(|| commands.try_into().unwrap_or(u16::MAX)),
            protocol: "redis".to_owned(),
            status: refusal.map_or(200, |of| of.code.status()),
            code: refusal.map(|of| of.code.as_str().to_owned()),
            failure: refusal.map(|of| of.detail.to_string()),
            outcome: refusal.and_then(|of| Some(of.outcome?.as_str().to_owned())),
            user: Some(actor.user).filter(|user| !user.is_empty()),
            client: actor.address.map(|address| address.to_string()),
            shard: Some(shard.0),
            name: if key.is_empty() { KeyName::default() } else { KeyName::of(&key) },
            stages,
            blame,
        };
        if is_kept {
            self.recorder.remember(now, &record);
        }
        if !diagnostics.shows_keys {
            record.name = KeyName::default();
        }
        if is_logged {
            recording::log(&record);
        }
        if let Some((queue, ids)) = traced {
            // The spans of Redis requests have neither a method nor a route.
            let method = http::Method::default();
            queue.push(TracedRequest { record, ids, state: None, method, route: "" });
        }
    }
}
