//! Shows the progress, the notices and the errors of every import and export.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use indicatif::ProgressBar;
use ringfort_client::{Client, Quota};
use ringfort_import::{Cluster, Error, Host};
use ringfort_types::format_duration;
use serde_json::json;
use tokio::time::Instant;

use crate::arguments::{Connection, RetryArguments};
use crate::commands::progress::{Progress, keys};
use crate::commands::quota;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};
use crate::starting;

pub(crate) struct Console {
    format: Format,
    request_timeout: Duration,
    bar: RefCell<ProgressBar>,
}

impl Console {
    /// Returns a console, and the cluster that reports to it.
    pub(crate) fn connect(
        connection: &Connection,
        retries: &RetryArguments,
    ) -> Result<(Rc<Self>, Cluster), Failure> {
        let (client, bar) = (connection.client()?, RefCell::new(ProgressBar::hidden()));
        let (format, request_timeout) = (connection.output, connection.request_timeout());
        let console = Rc::new(Self { format, request_timeout, bar });
        Ok((Rc::clone(&console), Cluster::new(client, console, retries.retry_for)))
    }

    /// A console for work that makes no call to a cluster.
    pub(crate) fn without_cluster(format: Format) -> Self {
        Self { format, request_timeout: Duration::ZERO, bar: RefCell::new(ProgressBar::hidden()) }
    }

    /// The number of keys that the present pass has done.
    pub(super) fn position(&self) -> u64 {
        self.bar.borrow().position()
    }

    /// Prints a line above the bar, unless the output is for programs.
    pub(super) fn say_to_people(&self, text: &str) {
        if self.format == Format::Table {
            self.bar.borrow().suspend(|| output::say(text));
        }
    }
}

#[async_trait::async_trait(?Send)]
impl Host for Console {
    fn begin_pass(&self, verb: &str, total: Option<u64>) {
        self.bar.replace(Progress::new(self.format).keys(verb, total));
    }

    fn advance(&self, keys: u64) {
        self.bar.borrow().inc(keys);
    }

    fn end_pass(&self) {
        self.bar.replace(ProgressBar::hidden()).finish_and_clear();
    }

    fn notice(&self, message: &str) {
        notice(self.format, message);
    }

    fn warn_of_cache(&self, cache: &Quota) {
        self.notice(&quota::import_warning(cache));
    }

    fn warn_of_retries(&self, error: &ringfort_client::Error, retry_for: Duration) {
        self.say_to_people(&format!("retrying for up to {}: {error}", format_duration(retry_for)));
    }

    async fn awaits_start(
        &self,
        client: &Client,
        begun: Instant,
        error: &ringfort_client::Error,
    ) -> bool {
        starting::waits(client, self.request_timeout, begun, error).await
    }
}

/// Says something on standard error while the transfer continues.
pub(crate) fn notice(format: Format, message: &str) {
    match format {
        Format::Table => output::say(message),
        Format::Json => output::say(&json!({ "type": "notice", "message": message }).to_string()),
    }
}

/// The message and the exit code of an error.
pub(crate) fn failure(error: Error, format: Format) -> Failure {
    match error {
        Error::Invalid(_) => Failure::usage(error),
        Error::Failed(_) | Error::Unwritable { .. } => Failure::not_done(error),
        Error::Conflict(_) => Failure::new(Exit::No, error),
        Error::Call(error) => Failure::of_call(&error, format),
        Error::System(error) => error.into(),
        Error::UnreadableDatabase(source) => failure(*source, format).with_advice(
            "An export of all databases has to read each of them. To export one database, end the URL with its number, such as /0",
        ),
        Error::Stopped { verb, copied, source } => {
            let failure = failure(*source, format).in_format(format);
            failure.with_member(&format!("{verb}ed"), copied.into()).about(format_args!(
                "the {verb} has stopped after {}, and continues if you run it again",
                keys(copied)
            ))
        }
        Error::NotFollowing(source) => failure(*source, format)
            .about("the import has stopped, and Ringfort may lack changes of the source"),
    }
}
