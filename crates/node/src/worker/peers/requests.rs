//! Requests between nodes: forwards this node's requests to the leaders of their shards, and serves those that other nodes forward here.

use ringfort_proto::{ForwardResult, ForwardedRequest, ForwardedResponse, RequestId, peer};
use ringfort_request::{Code, Context, Refusal, Request, Stages, TxnStep};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId, ShardId, Term};

use super::forwarding::Forwarding;
use super::replies::TOO_MANY_ANSWERS;
use super::term_checks::Witness;
use crate::forward::{Forwardable, Forwarded, Returned};
use crate::worker::Worker;
use crate::worker::requests::routing::{Routing, routing};
use crate::worker::requests::waiter::Waiter;

impl Worker {
    // --- to other nodes ---

    /// Forwards a request to the shard's leader.
    pub(in crate::worker) fn forward(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        request: Request,
        waiter: Waiter,
    ) {
        let Context { deadline, principal, trace, .. } = context.clone();
        let forwarded = Forwarded { shard, deadline, principal, trace, request };
        let routes = self.forwarder.routes();
        let unreachable = routes.leader(shard).filter(|_| routes.reachable_leader(shard).is_none());
        let mut waiter = Some(Forwarding::new(now, waiter, unreachable.map(ReplicaId::node)));
        let begun = self.forwarder.begin(now, forwarded, || waiter.take());
        self.forwarder.due = true;
        if let (Err(refusal), Some(Forwarding { waiter, .. })) = (begun, waiter) {
            self.stats.refused += 1;
            self.answers().answer(waiter, Err(refusal));
        }
    }

    /// Forwards the transactions that the coordinator has given back.
    pub(in crate::worker) fn redirect_transactions(&mut self, now: Monotonic) {
        while let Some((ticket, context, txn)) = self.transactions.moved.pop_front() {
            match self.requests.pending.take_back(ticket) {
                // The node that sent the request retries it elsewhere.
                Some((_, Waiter::Peer { node, id, .. })) => {
                    self.reply_not_leader(node, RequestId(id), txn.shard);
                }
                Some((deadline, waiter)) => {
                    let context = Context { deadline, ..context };
                    self.forward(now, &context, txn.shard, Request::Txn(Box::new(txn)), waiter);
                }
                // The transaction was answered at its deadline.
                None => {}
            }
        }
    }

    /// Sends requests that are due, serves those whose shard turned out to be led here, and delivers answers.
    pub(in crate::worker) fn poll_forwards(&mut self, now: Monotonic) {
        loop {
            while let Some(attempt) = self.forwarder.poll_request(now) {
                let Forwarded { shard, deadline, principal, trace, request } = attempt.forwarded;
                let forward = ForwardedRequest {
                    id: RequestId(attempt.id),
                    shard: *shard,
                    replica: Some(attempt.replica),
                    epoch: attempt.epoch,
                    timeout: deadline.since(now),
                    principal: principal.clone(),
                    trace: trace.clone(),
                    request: request.clone(),
                };
                let (node, id, waits) =
                    (attempt.node, attempt.id, matches!(request, Request::Follow(_)));
                let mut wire = forward.into_wire(&self.shard_keys);
                if may_read_at_once(request)
                    && let Some(replica) = self.replicas.replica(GroupId::of_shard(*shard))
                    && let Some(term) =
                        replica.raft().witnessed_term().filter(|_| replica.raft().checks_terms())
                {
                    (wire.witness, wire.witness_term) = (replica.id().0, term.0);
                }
                self.outbox.request(node, request.bytes(), wire);
                if let Some(Some(forwarding)) = self.forwarder.waiter_at(node, id) {
                    forwarding.handle_sent(now, node, waits);
                }
            }
            if let Some(returned) = self.forwarder.poll_local() {
                self.serve_returned(now, returned);
            } else if let Some((forwarding, result)) = self.forwarder.poll_response() {
                if let Some(forwarding) = forwarding {
                    // The forwarder says `unavailable` when it gives up between two attempts.
                    let is_given_up = result.as_ref().is_err_and(|of| of.code == Code::Unavailable);
                    self.answers().answer_after(
                        forwarding.stages(now, !is_given_up),
                        forwarding.waiter,
                        result,
                    );
                }
            } else {
                return;
            }
        }
    }

    /// Serves a request that was to be forwarded, because this node leads its shard.
    fn serve_returned(&mut self, now: Monotonic, returned: Returned<Option<Forwarding>>) {
        let shard = returned.forwarded.shard;
        let several =
            matches!(&returned.forwarded.request, Request::List { shards, .. } if shards.len() > 1);
        let here = self.replicas.of_shard(shard).is_ok_and(|open| open.replica.serves());
        if !here && !several {
            let hint = routing!(self).hint(shard);
            return self.forwarder.handle_not_local(now, returned, hint);
        }
        let Returned { forwarded, waiter: Some(forwarding), attempts } = returned else { return };
        let Forwarded { deadline, principal, trace, request, .. } = forwarded;
        let context = Context { arrived: now, deadline, principal, trace };
        let search = forwarding.search(now);
        let waiter = Waiter::Returned { waiter: Box::new(forwarding.waiter), attempts, search };
        if let Some(refusal) = self.placement.refuse_anonymous(&context) {
            return self.answers().answer(waiter, Err(refusal));
        }
        if let Request::List { list, shards } = request {
            return self.list_returned(now, &context, &list, shards, waiter);
        }
        let mut waiter = Some(waiter);
        // The waiter is left if there is a result at once.
        let take = || waiter.take().unwrap_or(Waiter::DISCARD);
        let result = self.serve(now, &context, shard, request, take);
        if let (Some(result), Some(waiter)) = (result, waiter) {
            self.answers().answer(waiter, result);
        }
    }

    /// Handles another node's answer.
    pub(in crate::worker) fn handle_answer(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        wire: peer::Response,
    ) {
        if let Some(Some(forwarding)) = self.forwarder.waiter_at(from, wire.id) {
            forwarding.handle_answer(wire.stages.map_or_default(Stages::from));
        }
        match ForwardedResponse::try_from(wire) {
            Ok(reply) => {
                self.forwarder.handle_answer(now, from, reply.id.0, reply.result);
                self.forwarder.due = true;
            }
            Err(_) => self.stats.frames_malformed += 1,
        }
    }

    // --- from other nodes ---

    /// Handles a request from another node.
    pub(in crate::worker) fn handle_request(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        wire: peer::Request,
    ) {
        let id = RequestId(wire.id);
        let (replica, term) = (ReplicaId(wire.witness), Term(wire.witness_term));
        let has_witness = wire.witness != 0 && replica.node() == from;
        match ForwardedRequest::try_from(wire) {
            Ok(forward) => {
                let is_known = has_witness && forward.shard.0 < self.config.shards;
                self.term_checks.witness = is_known.then(|| Witness {
                    group: GroupId::of_shard(forward.shard),
                    replica,
                    term,
                });
                self.handle_forwarded(now, from, forward);
                self.term_checks.witness = None;
            }
            // Nothing was executed, and the answer says why.
            Err(error) => {
                self.stats.frames_malformed += 1;
                let refusal = Refusal::not_applied(Code::Internal, error.to_string());
                self.answers().reply(from, id, ForwardResult::Refused(refusal));
            }
        }
    }

    fn handle_forwarded(&mut self, now: Monotonic, from: NodeNumber, forward: ForwardedRequest) {
        let ForwardedRequest { id, shard, epoch, timeout, principal, trace, request, .. } = forward;
        if !self.config.belongs(shard, &request) {
            self.stats.frames_malformed += 1;
            let detail = format!("a key of the request does not belong to shard {shard}");
            let refusal = Refusal::not_applied(Code::Internal, detail);
            return self.answers().reply(from, id, ForwardResult::Refused(refusal));
        }
        let context = Context { arrived: now, deadline: now + timeout, principal, trace };
        let elsewhere = routing!(self).elsewhere(shard, &request);
        let own_epoch = self.forwarder.routes().epoch();
        self.placement.note_epoch(from, epoch, own_epoch, elsewhere.is_some());
        if let Some(shard) = elsewhere {
            return self.reply_not_leader(from, id, shard);
        }
        if let Some(refusal) = self
            .placement
            .refuse_anonymous(&context)
            .or_else(|| self.fetches.refuse(&request, &self.config, &mut self.stats))
        {
            return self.answers().reply(from, id, ForwardResult::Refused(refusal));
        }
        let waiter = peer_waiter(from, id, &request);
        if let Some(request) = self.fetch_first(now, &context, request, || waiter) {
            self.serve_peer(now, (from, id), &context, shard, request);
        }
    }

    /// Serves another node's request from this node's replicas.
    pub(in crate::worker) fn serve_peer(
        &mut self,
        now: Monotonic,
        (from, id): (NodeNumber, RequestId),
        context: &Context,
        shard: ShardId,
        request: Request,
    ) {
        let waiter = peer_waiter(from, id, &request);
        let is_snapshot = matches!(&request, Request::Txn(txn) if txn.step == TxnStep::Read);
        match self.serve(now, context, shard, request, || waiter) {
            Some(Ok(response)) if is_snapshot && !self.outbox.fits(from, response.read_bytes()) => {
                let refusal = Refusal::new(Code::Unavailable, TOO_MANY_ANSWERS);
                self.answers().reply(from, id, ForwardResult::Refused(refusal));
            }
            Some(Ok(response)) => self.answers().reply(from, id, response.into()),
            Some(Err(refusal)) => self.answers().reply(from, id, ForwardResult::Refused(refusal)),
            None => {}
        }
    }

    pub(in crate::worker) fn reply_not_leader(
        &mut self,
        to: NodeNumber,
        id: RequestId,
        shard: ShardId,
    ) {
        let result = routing!(self).not_leader(shard);
        self.answers().reply(to, id, result);
    }
}

/// Whether a witness can save the leader a term check for a request.
fn may_read_at_once(request: &Request) -> bool {
    match request {
        Request::Get(_) | Request::Operations { .. } | Request::Redis(..) => true,
        Request::Txn(txn) => txn.step == TxnStep::Read,
        _ => false,
    }
}

fn peer_waiter(node: NodeNumber, id: RequestId, request: &Request) -> Waiter {
    let shards = match request {
        Request::List { shards, .. } => shards.clone(),
        _ => Vec::new(),
    };
    Waiter::Peer { node, id: id.0, shards }
}
