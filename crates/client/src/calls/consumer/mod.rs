//! The loop of a consumer: claim, work, acknowledge.
//!
//! One future runs the handlers and the requests. [`Jobs`] decides which request is due, and this file sends it.
//!
//! # Invariants
//!
//! - A job takes one of the consumer's places from its claim until its acknowledgement or release is answered.
//! - A job is given back only after the future of its handler has ended or was dropped.
//! - At most one claim, one extension, and one acknowledgement or release are under way. Other jobs gather for the next request.
//! - A job whose lease the servers cannot extend is neither cancelled nor given back. It returns when its lease ends.

mod jobs;
mod settings;
mod warning;

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Abortable, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::Notify;

use self::jobs::{Jobs, Receipts};
use self::settings::Settings;
pub use self::warning::ConsumerWarning;
use self::warning::Warn;
use crate::calls::messages::{Claimed, Delivery, MessageStream, Results, Route, Step};
use crate::calls::switchover::SwitchoverWait;
use crate::clock;
use crate::error::Error;

/// How long a consumer that ends still waits for its claim, so that it can give back messages that are on their way.
const CLAIM_GRACE: Duration = Duration::from_millis(100);
/// An extension that hangs must leave time for another one, but gets at least this long.
const EXTENSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// One consumer of a group; see [`MessageStream::consumer`].
#[must_use = "a consumer does nothing until it is run"]
pub struct Consumer<'a> {
    stream: MessageStream<'a>,
    group: String,
    settings: Settings,
    on_warning: Option<Box<Warn<'a>>>,
}

/// The end of a request.
enum Answered {
    Claim(Result<Claimed, Error>),
    Step(Receipts, Result<Results, Error>),
}

impl<'a> MessageStream<'a> {
    /// Passes the messages of a group to a handler, one at a time, and outlasts outages. Drop the future to end it.
    ///
    /// This is [`Consumer::run`] with default options.
    ///
    /// # Errors
    /// The handler's error, or a refusal that does not pass, such as a missing permission.
    pub async fn consume<E: From<Error>, F: Future<Output = Result<bool, E>>>(
        &self,
        group: &str,
        lease: Duration,
        handler: impl FnMut(Delivery) -> F,
    ) -> Result<Infallible, E> {
        self.consumer(group).lease(lease).run(handler).await?;
        unreachable!("a consumer without a limit ends only with an error")
    }

    /// Begins a consumer of a group.
    ///
    /// ```no_run
    /// # async fn resize(_: &[u8]) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(store: ringfort_client::Store) -> Result<(), ringfort_client::Error> {
    /// let consumer = store.stream("jobs")?.consumer("workers").concurrency(8);
    /// consumer.run(async |job| Ok(resize(&job.message.value).await.is_ok())).await
    /// # }
    /// ```
    pub fn consumer(&self, group: &str) -> Consumer<'a> {
        let (stream, group) = (self.clone(), group.to_owned());
        Consumer { stream, group, settings: Settings::default(), on_warning: None }
    }
}

impl<'a> Consumer<'a> {
    /// How long a job stays reserved after its consumer has crashed. The lease is extended while the handler runs. Default: 30 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease;
        self
    }

    /// How many handlers run at a time, 1 to 1,000. Default: 1.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.settings.concurrency = handlers;
        self
    }

    /// How long a handler may run. Its future is then dropped, and the job has failed. Default: 30 leases.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = Some(timeout);
        self
    }

    /// Ends after this many deliveries, whether or not their handlers succeed.
    pub fn limit(mut self, deliveries: u64) -> Self {
        self.settings.limit = deliveries;
        self
    }

    /// Ends when there is no message to claim, instead of waiting for one.
    pub fn until_empty(mut self) -> Self {
        self.settings.waits = false;
        self
    }

    /// Receives the problems that do not end the consumer. By default, they are logged as warnings with the crate `tracing`.
    pub fn on_warning(self, report: impl Fn(ConsumerWarning) + Send + Sync + 'a) -> Self {
        Self { on_warning: Some(Box::new(report)), ..self }
    }

    /// Passes the messages of the group to a handler, and outlasts outages.
    ///
    /// The handler returns whether its work is done. If so, the message is acknowledged. Otherwise the message is delivered again after the
    /// group's backoff. In a group without a backoff, it returns after one lease, and that time doubles with each delivery, up to an hour.
    ///
    /// The handlers run in this future, together with the extension of their leases. So a handler must not block its thread: await
    /// `tokio::task::spawn_blocking` for such work. A handler is dropped at its timeout, and when its lease is lost. That does not stop a task
    /// which the handler has spawned.
    ///
    /// # Errors
    /// An option is invalid, a handler has returned an error, or a refusal does not pass, such as a missing permission. The handlers that
    /// are running finish first.
    pub async fn run<E: From<Error>, F: Future<Output = Result<bool, E>>>(
        self,
        handler: impl FnMut(Delivery) -> F,
    ) -> Result<(), E> {
        self.run_until(pending(), handler).await
    }

    /// As [`Consumer::run`], until `stop` completes. The handlers that are running then finish, and their messages are acknowledged.
    ///
    /// # Errors
    /// As [`Consumer::run`].
    pub async fn run_until<E: From<Error>, F: Future<Output = Result<bool, E>>>(
        self,
        stop: impl Future<Output = ()>,
        mut handler: impl FnMut(Delivery) -> F,
    ) -> Result<(), E> {
        self.settings.check()?;
        let mut jobs = Jobs::new(self.settings, SwitchoverWait::new(self.stream.client));
        let (ending, mut failure) = (Notify::new(), None);
        let (mut handlers, mut requests) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut stop = pin!(stop);
        loop {
            jobs.take_warnings().into_iter().for_each(|warning| self.warn(warning));
            if jobs.is_ending() {
                ending.notify_one();
            }
            let now = clock::now();
            requests.extend(jobs.poll_claim(now).map(|claim| self.claim(claim, &ending)));
            requests.extend(jobs.poll_extension(now).map(|receipts| self.step(receipts)));
            requests.extend(jobs.poll_settlement(now).map(|receipts| self.step(receipts)));
            if jobs.is_over() {
                return failure.map_or(Ok(()), Err);
            }
            tokio::select! {
                biased;
                () = &mut stop, if !jobs.is_ending() => jobs.end(),
                Some(first) = handlers.next() => {
                    // Handlers that have ended together share one acknowledgement.
                    let others = std::iter::from_fn(|| handlers.next().now_or_never().flatten());
                    for (receipt, result) in std::iter::once(first).chain(others) {
                        jobs.handle_result(receipt, matches!(result, Ok(Ok(true))));
                        if let Ok(Err(error)) = result {
                            failure.get_or_insert(error);
                        }
                    }
                }
                Some(answered) = requests.next() => {
                    let begun = match answered {
                        Answered::Claim(result) => jobs.handle_claim(clock::now(), result),
                        Answered::Step(receipts, result) => {
                            jobs.handle_step(clock::now(), receipts, result).map(|()| Vec::new())
                        }
                    };
                    let begun = begun.unwrap_or_else(|error| {
                        failure.get_or_insert_with(|| E::from(error));
                        Vec::new()
                    });
                    for (delivery, cancellation) in begun {
                        let receipt = delivery.receipt.clone();
                        let work = Abortable::new(handler(delivery), cancellation);
                        handlers.push(with_receipt(receipt, work));
                    }
                }
                () = clock::sleep_until(jobs.next_timer(now)) => jobs.handle_timer(clock::now()),
            }
            if failure.is_some() {
                jobs.end();
            }
        }
    }

    fn claim<'b>(
        &'b self,
        (limit, wait): (u32, Duration),
        ending: &'b Notify,
    ) -> BoxFuture<'b, Answered> {
        Box::pin(async move {
            let abandoned = async {
                ending.notified().await;
                clock::sleep(CLAIM_GRACE).await;
            };
            Answered::Claim(tokio::select! {
                biased;
                result = self.stream.claim(&self.group, limit, self.settings.lease, wait) => result,
                () = abandoned => Ok(Claimed::default()),
            })
        })
    }

    fn step(&self, receipts: Receipts) -> BoxFuture<'_, Answered> {
        let texts: Vec<_> = receipts.jobs.iter().map(|job| job.receipt.as_str()).collect();
        let timeout_max = match receipts.step {
            Step::Extend(lease) => EXTENSION_TIMEOUT_MIN.max(lease / 3),
            Step::Ack | Step::Release(_) | Step::ReleaseUnstarted => Duration::MAX,
        };
        let route = Route { timeout_max, ..receipts.step.route(&self.group, &texts) };
        Box::pin(async move {
            let result = self.stream.results(route, receipts.jobs.len()).await;
            Answered::Step(receipts, result)
        })
    }

    fn warn(&self, warning: ConsumerWarning) {
        match &self.on_warning {
            Some(report) => report(warning),
            None => {
                let stream = self.stream.name().as_bytes().escape_ascii();
                tracing::warn!(%stream, group = %self.group, "{warning}");
            }
        }
    }
}

async fn with_receipt<F: Future>(receipt: String, work: F) -> (String, F::Output) {
    (receipt, work.await)
}
