//! Virtual time and requests for futures. The run polls them whenever a timer has rung or an answer has come.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::{Either, select};
use ringfort_node::KeyRequest;
use ringfort_request::{Code, Refusal};

use super::audit::Journal;
use super::{CALM, Mutant};
use crate::Random;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::node::Reply;

const TIMEOUT: u64 = 3 * SECOND;

/// A site, its node, the number of the request, its timeout and its body.
type Sent = (usize, usize, u64, Duration, KeyRequest);

enum Answer {
    Awaited(Waker),
    /// `None`: the node is down.
    Came(Option<Reply>),
}

pub(super) struct World {
    pub(super) shards: u32,
    pub(super) mutant: Option<Mutant>,
    pub(super) journal: RefCell<Journal>,
    /// What the operator or the audit waits for.
    pub(super) stage: RefCell<String>,
    nodes: [usize; 2],
    random: RefCell<Random>,
    now: Cell<u64>,
    /// The wall clock at the beginning.
    begin_unix_ms: Cell<u64>,
    is_cut: Cell<bool>,
    is_woken: Cell<bool>,
    count: Cell<u64>,
    timers: RefCell<BTreeMap<(u64, u64), Waker>>,
    requests: RefCell<Vec<Sent>>,
    answers: RefCell<BTreeMap<u64, Answer>>,
}

impl World {
    pub(super) fn new(
        random: Random,
        shards: u32,
        nodes: [usize; 2],
        mutant: Option<Mutant>,
    ) -> Self {
        let (journal, stage, now, begin_unix_ms, is_cut, count, timers, requests, answers) =
            Default::default();
        let (random, is_woken) = (RefCell::new(random), Cell::new(true));
        Self {
            shards,
            mutant,
            journal,
            stage,
            nodes,
            random,
            now,
            begin_unix_ms,
            is_cut,
            is_woken,
            count,
            timers,
            requests,
            answers,
        }
    }

    // --- for the run ---

    pub(super) fn take_woken(&self) -> bool {
        self.is_woken.take()
    }

    pub(super) fn take_requests(&self) -> Vec<Sent> {
        self.requests.take()
    }

    /// Returns false if a timer has rung before that time.
    pub(super) fn advance_to(&self, at: u64, begin_unix_ms: u64) -> bool {
        self.begin_unix_ms.set(begin_unix_ms);
        let mut timers = self.timers.borrow_mut();
        let Some(first) = timers.first_entry().filter(|first| first.key().0 <= at) else {
            self.now.update(|now| now.max(at));
            return true;
        };
        self.now.update(|now| now.max(first.key().0));
        first.remove().wake();
        self.is_woken.set(true);
        false
    }

    pub(super) fn answer(&self, request: u64, reply: Option<Reply>) {
        if let Some(Answer::Awaited(waker)) =
            self.answers.borrow_mut().insert(request, Answer::Came(reply))
        {
            waker.wake();
            self.is_woken.set(true);
        }
    }

    // --- for futures ---

    pub(super) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(super) fn unix_ms(&self) -> u64 {
        self.begin_unix_ms.get() + self.now() / MILLI
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn index(&self, bound: usize) -> usize {
        self.random.borrow_mut().index(bound)
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.get()
    }

    fn next_number(&self) -> u64 {
        self.count.replace(self.count.get() + 1)
    }

    pub(super) async fn pause(&self, time: u64) {
        // Even the shortest pause lets the others run.
        let timer = (self.now() + time.max(1), self.next_number());
        let ring = |context: &mut std::task::Context<'_>| {
            if self.now() >= timer.0 {
                return Poll::Ready(());
            }
            self.timers.borrow_mut().insert(timer, context.waker().clone());
            Poll::Pending
        };
        poll_fn(ring).await;
    }

    /// `None`: the time has passed, and the work is dropped.
    pub(super) async fn within<T>(&self, time: u64, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), pin!(self.pause(time))).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }

    /// Sends a request to some node of a site.
    pub(super) async fn ask(&self, site: usize, body: KeyRequest) -> Result<Reply, Refusal> {
        let (request, node) = (self.next_number(), self.index(self.nodes[site]));
        self.requests.borrow_mut().push((site, node, request, Duration::from_nanos(TIMEOUT), body));
        let arrive = |context: &mut std::task::Context<'_>| {
            let mut answers = self.answers.borrow_mut();
            match answers.insert(request, Answer::Awaited(context.waker().clone())) {
                Some(Answer::Came(reply)) => Poll::Ready(reply),
                _ => Poll::Pending,
            }
        };
        let reply = self.within(TIMEOUT + SECOND / 2, poll_fn(arrive)).await;
        self.answers.borrow_mut().remove(&request);
        reply
            .flatten()
            .ok_or_else(|| Refusal::unknown(Code::Unavailable, "the node does not answer"))
    }

    /// Cuts the link between the sites now and then. It never ends.
    pub(super) async fn cut_link(&self, until: u64) {
        self.pause(CALM).await;
        loop {
            self.pause(self.below(40 * SECOND)).await;
            self.is_cut.set(self.now() < until);
            self.pause(self.below(1 + self.below(25 * SECOND))).await;
            self.is_cut.set(false);
        }
    }
}
