//! The loop of a consumer: claim, work, acknowledge.
//!
//! One future runs the handlers and the requests. [`jobs`] decides which request is due, [`requests`] sends it, and this file runs the
//! handlers.
//!
//! # Invariants
//!
//! - A job takes one of the consumer's places from its claim until its acknowledgement or release is answered.
//! - A job is given back only after the future of its handler has ended or was dropped.
//! - At most one claim, one extension, and one acknowledgement are under way. Other jobs gather for the next request.

mod handler;
mod jobs;
mod requests;
mod settings;
mod settlements;
#[cfg(test)]
mod tests;
mod warning;

use std::convert::Infallible;
use std::fmt::Display;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};

use self::handler::{Ended, Panic, panic_text, supervise};
pub use self::handler::{JobEnd, JobNote};
use self::requests::Requests;
use self::settings::Settings;
pub use self::warning::ConsumerWarning;
use self::warning::Warn;
use crate::calls::messages::{Delivery, MessageStream};
use crate::error::Error;

/// One consumer of a group; see [`MessageStream::consumer`].
#[must_use = "a consumer does nothing until it is run"]
pub struct Consumer<'a> {
    stream: MessageStream<'a>,
    group: String,
    settings: Settings,
    on_warning: Option<Box<Warn<'a>>>,
    interruption: Shared<BoxFuture<'static, ()>>,
    /// Whether the failures and panics of handlers become warnings.
    is_tolerant: bool,
}

impl<'a> MessageStream<'a> {
    /// Passes the messages of a group to a handler, one at a time, and outlasts outages. Drop the future to end it.
    ///
    /// This is [`Consumer::run`] with default options. Prefer [`Consumer::process`], which outlasts the errors of its handler.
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
    /// consumer.process(async |job| resize(&job.message.value).await).await
    /// # }
    /// ```
    pub fn consumer(&self, group: &str) -> Consumer<'a> {
        let (stream, group) = (self.clone(), group.to_owned());
        Consumer {
            stream,
            group,
            settings: Settings::default(),
            on_warning: None,
            interruption: pending().boxed().shared(),
            is_tolerant: false,
        }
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

    /// Ends the consumer when `interruption` completes, without waiting for the running handlers. They are dropped, and their jobs are
    /// given back without using up a delivery.
    ///
    /// Dropping the consumer's future has the same effect, but only if the runtime lives long enough for a task to give the jobs back.
    pub fn interrupt_on(self, interruption: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { interruption: interruption.boxed().shared(), ..self }
    }

    /// Receives the problems that do not end the consumer. By default, they are logged as warnings with the crate `tracing`.
    ///
    /// Like a handler, `report` must not block its thread. If it panics, [`Consumer::process`] logs the panic and continues, while
    /// [`Consumer::run`] ends as after the panic of a handler.
    pub fn on_warning(self, report: impl Fn(ConsumerWarning) + Send + Sync + 'a) -> Self {
        Self { on_warning: Some(Box::new(report)), ..self }
    }

    /// Passes the messages of the group to a handler, and outlasts outages.
    ///
    /// If the handler succeeds, the message is acknowledged. An error or a panic fails only its own job: the text is stored with the
    /// message and reported as [`ConsumerWarning::Failed`], and the message is delivered again after the
    /// group's backoff. In a group without a backoff, it returns after one lease, and that time doubles with each delivery, up to an hour.
    ///
    /// The handlers run in this future, together with the extension of their leases. So a handler must not block its thread: await
    /// `tokio::task::spawn_blocking` for such work. A handler is dropped at its timeout, and when its lease is lost. That does not stop a task
    /// which the handler has spawned.
    ///
    /// # Errors
    /// An option is invalid, or a refusal does not pass, such as a missing permission. If the group is deleted, that refusal has the
    /// [cause](Error::cause_name) `group_deleted`. The handlers that are running finish first.
    pub async fn process<E: Display, F: Future<Output = Result<(), E>>>(
        self,
        handler: impl FnMut(Delivery) -> F,
    ) -> Result<(), Error> {
        self.process_until(pending(), handler).await
    }

    /// As [`Consumer::process`], until `stop` completes. The running handlers then finish, and their messages are acknowledged or released.
    /// During an outage, the consumer ends 10 s after its last handler.
    ///
    /// # Errors
    /// As [`Consumer::process`].
    pub async fn process_until<E: Display, F: Future<Output = Result<(), E>>>(
        self,
        stop: impl Future<Output = ()>,
        mut handler: impl FnMut(Delivery) -> F,
    ) -> Result<(), Error> {
        let judge = |result| match result {
            Ok(()) => JobEnd::Done,
            // In this form, errors such as those of `anyhow` include their causes.
            Err(error) => JobEnd::Failed(format!("{error:#}")),
        };
        Self { is_tolerant: true, ..self }.drive(stop, move |job, _| handler(job), judge).await
    }

    /// As [`Consumer::process`], but the handler returns whether its work is done, and its error ends the consumer. The text of that error
    /// is not stored with the message.
    ///
    /// # Panics
    /// The panic of a handler continues here, after the other handlers have finished.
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
        let judge = |result| match result {
            Ok(true) => JobEnd::Done,
            Ok(false) => JobEnd::Failed("the handler has reported that the job is not done".into()),
            Err(error) => {
                let name = std::any::type_name::<E>();
                JobEnd::Fatal(format!("the handler has returned an error of type {name}"), error)
            }
        };
        self.drive(stop, move |job, _| handler(job), judge).await
    }

    /// The loop itself, which the command line uses too. It may change. `judge` says what the output of a handler means.
    #[doc(hidden)]
    pub async fn drive<E: From<Error>, F: Future>(
        self,
        stop: impl Future<Output = ()>,
        mut handler: impl FnMut(Delivery, JobNote) -> F,
        judge: fn(F::Output) -> JobEnd<E>,
    ) -> Result<(), E> {
        self.settings.check()?;
        // If this future is dropped, the handlers are dropped first, and `requests` then gives their jobs back.
        let mut requests = Requests::new(&self.stream, &self.group, self.settings);
        let mut handlers = FuturesUnordered::new();
        let (mut stop, mut interruption) = (pin!(stop.fuse()), self.interruption.clone().fuse());
        let (mut failure, mut first_panic) = (None, None);
        while !requests.jobs.is_over() {
            let (mut ended, mut begun) = (Vec::new(), Vec::new());
            tokio::select! {
                biased;
                () = &mut stop => requests.jobs.end(),
                Some(first) = handlers.next() => {
                    // Handlers that have ended together share one acknowledgement.
                    ended.push(first);
                    ended.extend(std::iter::from_fn(|| handlers.next().now_or_never().flatten()));
                }
                () = &mut interruption => requests.jobs.interrupt(),
                result = requests.advance() => match result {
                    Ok(deliveries) => begun = deliveries,
                    Err(error) => failure = failure.or_else(|| Some(E::from(error))),
                },
            }
            for warning in requests.jobs.take_warnings() {
                first_panic = first_panic.or(self.warn(&requests, warning));
            }
            for (delivery, cancellation) in begun {
                let (id, receipt) = (delivery.message.id, delivery.receipt.clone());
                if first_panic.is_some() {
                    requests.jobs.handle_result(receipt, &JobEnd::<E>::Interrupted);
                    continue;
                }
                let note = JobNote::default();
                let work =
                    catch_unwind(AssertUnwindSafe(|| handler(delivery, JobNote::clone(&note))));
                handlers.push(supervise(id, receipt, work, cancellation, note, judge));
            }
            for Ended { id, receipt, result } in ended {
                let end = result.unwrap_or_else(|panic| {
                    let text = format!("panic: {}", panic_text(&panic));
                    if !self.is_tolerant {
                        first_panic.get_or_insert(panic);
                    }
                    JobEnd::Failed(text)
                });
                requests.jobs.handle_result(receipt, &end);
                match end {
                    JobEnd::Failed(text) if self.is_tolerant => {
                        self.warn(&requests, ConsumerWarning::Failed(id, text));
                    }
                    JobEnd::Fatal(_, error) | JobEnd::NotStarted(error) => {
                        failure.get_or_insert(error);
                    }
                    _ => {}
                }
            }
            if failure.is_some() || first_panic.is_some() {
                requests.jobs.end();
            }
        }
        first_panic.map_or(failure.map_or(Ok(()), Err), |panic| resume_unwind(panic))
    }

    /// Returns the panic of the caller's function, if that ends the consumer.
    fn warn(&self, requests: &Requests, warning: ConsumerWarning) -> Option<Panic> {
        let Some(report) = &self.on_warning else {
            requests.log(&warning);
            return None;
        };
        let panic = catch_unwind(AssertUnwindSafe(|| report(warning))).err()?;
        requests.log(&format!("the function for warnings has panicked: {}", panic_text(&panic)));
        (!self.is_tolerant).then_some(panic)
    }
}
