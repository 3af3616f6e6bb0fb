//! Divides a received frame among the workers of a node.

use ringfort_types::{GroupId, ShardId};

use crate::peer::{Frame, Request, request::What};
use crate::request_id::RequestId;

impl Frame {
    /// Whether the frame contains nothing. Such a frame is not sent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self {
            consensus,
            requests,
            responses,
            gossip,
            delta,
            heartbeat,
            heartbeat_acks,
            reports,
            membership_changes,
            led_groups,
            disk_space,
            commands,
            command_answers,
            removed_replicas,
            evictions,
            streams,
            subscriber_note,
            usage_report,
            echo,
            term_checks,
            term_answers,
            mark: _,
        } = self;
        consensus.is_empty()
            && requests.is_empty()
            && responses.is_empty()
            && subscriber_note.is_empty()
            && usage_report.is_empty()
            && echo.is_empty()
            && gossip.is_none()
            && delta.is_none()
            && heartbeat.is_none()
            && heartbeat_acks.is_empty()
            && reports.is_empty()
            && membership_changes.is_empty()
            && led_groups.is_empty()
            && disk_space.is_none()
            && commands.is_empty()
            && command_answers.is_empty()
            && removed_replicas.is_empty()
            && evictions.is_empty()
            && streams.is_empty()
            && term_checks.is_empty()
            && term_answers.is_empty()
    }

    /// Passes each worker its part of the frame, in the original order. Workers without a part are skipped.
    ///
    /// - Raft messages, term checks and their answers, requests and evictions go to the worker that owns their shard, and those of the catalog to worker 0.
    /// - Responses go to the worker that sent the request.
    /// - The messages of a stream go to the worker that its id names, modulo the number of workers.
    /// - Heartbeats, disk space and the usage of quotas go to every worker.
    /// - Everything else goes to worker 0.
    ///
    /// A listing whose shards belong to several workers becomes one request for each of them, all with the same id. If there is only
    /// one worker, nothing is copied.
    ///
    /// # Panics
    /// `workers` is 0.
    pub fn divide(self, workers: u16, mut deliver: impl FnMut(u16, Self)) {
        assert!(workers > 0, "a node has at least one worker");
        if workers == 1 {
            if !self.is_empty() {
                deliver(0, self);
            }
            return;
        }
        let Self {
            consensus,
            requests,
            responses,
            gossip,
            delta,
            heartbeat,
            heartbeat_acks,
            reports,
            membership_changes,
            led_groups,
            disk_space,
            commands,
            command_answers,
            removed_replicas,
            evictions,
            streams,
            subscriber_note,
            usage_report,
            echo,
            term_checks,
            term_answers,
            mark: _,
        } = self;
        let mut parts = vec![Self::default(); workers.into()];
        for message in consensus {
            let worker = owner(GroupId(message.group), workers);
            parts[usize::from(worker)].consensus.push(message);
        }
        for request in requests {
            divide_request(request, workers, |worker, request| {
                parts[usize::from(worker)].requests.push(request);
            });
        }
        for response in responses {
            // If the id names a worker that does not exist, the worker that receives the response drops it.
            let worker = RequestId(response.id).worker() % workers;
            parts[usize::from(worker)].responses.push(response);
        }
        for message in streams {
            let worker = RequestId(message.stream).worker() % workers;
            parts[usize::from(worker)].streams.push(message);
        }
        for led in led_groups {
            parts[usize::from(owner(GroupId(led.group), workers))].led_groups.push(led);
        }
        for removed in removed_replicas {
            let worker = owner(GroupId(removed.group), workers);
            parts[usize::from(worker)].removed_replicas.push(removed);
        }
        for eviction in evictions {
            parts[usize::from(owner(GroupId(eviction.group), workers))].evictions.push(eviction);
        }
        for check in term_checks {
            parts[usize::from(owner(GroupId(check.group), workers))].term_checks.push(check);
        }
        for answer in term_answers {
            parts[usize::from(owner(GroupId(answer.group), workers))].term_answers.push(answer);
        }
        for ack in heartbeat_acks {
            let worker = u16::try_from(ack.worker % u32::from(workers)).unwrap_or_default();
            parts[usize::from(worker)].heartbeat_acks.push(ack);
        }
        for part in &mut parts {
            part.heartbeat.clone_from(&heartbeat);
            part.disk_space.clone_from(&disk_space);
            part.usage_report.clone_from(&usage_report);
        }
        (parts[0].gossip, parts[0].delta) = (gossip, delta);
        (parts[0].subscriber_note, parts[0].echo) = (subscriber_note, echo);
        (parts[0].reports, parts[0].membership_changes) = (reports, membership_changes);
        (parts[0].commands, parts[0].command_answers) = (commands, command_answers);
        for (worker, part) in (0..workers).zip(parts) {
            if !part.is_empty() {
                deliver(worker, part);
            }
        }
    }
}

/// The worker that owns a group.
fn owner(group: GroupId, workers: u16) -> u16 {
    group.shard().map_or(0, |shard| owner_of_shard(shard, workers))
}

fn owner_of_shard(shard: ShardId, workers: u16) -> u16 {
    // The remainder is below `workers`, which is a u16.
    u16::try_from(shard.0 % u32::from(workers)).unwrap_or_default()
}

fn divide_request(mut request: Request, workers: u16, mut deliver: impl FnMut(u16, Request)) {
    let shards = match &mut request.what {
        Some(What::List(list)) => std::mem::take(&mut list.shards),
        _ => Vec::new(),
    };
    if shards.is_empty() {
        return deliver(owner_of_shard(ShardId(request.shard), workers), request);
    }
    for worker in 0..workers {
        let of_worker = |shard: &u32| owner_of_shard(ShardId(*shard), workers) == worker;
        let mine: Vec<u32> = shards.iter().copied().filter(of_worker).collect();
        let Some(first) = mine.first() else { continue };
        let mut part = Request { shard: *first, ..request.clone() };
        if let Some(What::List(list)) = &mut part.what {
            list.shards = mine;
        }
        deliver(worker, part);
    }
}
