//! Errors of calls, with the outcome of the write.

use std::time::Duration;
use std::{fmt, io};

use ringfort_request::RetryOf;
use ringfort_types::{Cause, Code, Outcome, Refusal};

use crate::endpoint::Endpoint;
use crate::handshake::Mismatch;

/// The error behind a failure.
pub(crate) type Source = Box<dyn std::error::Error + Send + Sync>;

/// A failed call. If one node refused the call and the later attempts could not reach other nodes, the refusal counts as the last attempt.
#[derive(Debug)]
pub struct Error {
    /// The endpoint of the last attempt. `None` if there was none.
    pub endpoint: Option<Endpoint>,
    /// How the last attempt failed.
    pub failure: Failure,
    /// The outcome of the write after all attempts. `None` for reads.
    pub outcome: Option<Outcome>,
    /// The number of attempts.
    pub attempts: u32,
}

/// How an attempt failed.
#[derive(Debug)]
pub enum Failure {
    /// The arguments of the call are invalid. Nothing was sent.
    Invalid(String),
    /// No connection could be made. Nothing was sent. See [`Error::connect_error`].
    NotSent(Source),
    /// The connection failed after the request was passed to it.
    Lost(Source),
    /// The deadline passed without a response.
    TimedOut {
        /// The timeout.
        after: Duration,
        /// Whether the request was passed to a connection.
        sent: bool,
    },
    /// The response is malformed: it comes from another program or another version.
    Malformed(String),
    /// The server refused the request.
    Refused(Box<Rejection>),
}

/// Why a connection could not be made.
#[derive(Debug)]
pub struct ConnectError {
    endpoint: Endpoint,
    source: io::Error,
}

impl ConnectError {
    pub(crate) fn new(endpoint: Endpoint, source: io::Error) -> Self {
        Self { endpoint, source }
    }

    /// The endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The kind of the error. [`io::ErrorKind::ConnectionRefused`]: the host responded, but no server listens at the port.
    #[must_use]
    pub fn kind(&self) -> io::ErrorKind {
        self.source.kind()
    }

    /// Whether a certificate was refused, or only one side uses TLS. Another attempt would fail in the same way.
    #[must_use]
    pub fn is_tls_mismatch(&self) -> bool {
        Mismatch::find(&self.source).is_some()
    }

    /// Whether the host responded that no server listens at the endpoint.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.kind() == io::ErrorKind::ConnectionRefused
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_refused() {
            true => write!(f, "no server is listening at {}", self.endpoint),
            false => self.source.fmt(f),
        }
    }
}

impl std::error::Error for ConnectError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// The refusal of a server.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// The HTTP status.
    pub status: u16,
    /// Code, cause, detail and outcome.
    pub refusal: Refusal,
    /// The id of the request in the server's log.
    pub request_id: Option<String>,
    /// The pause before a retry that the server suggests.
    pub retry_after: Option<Duration>,
}

impl Error {
    /// The server of the last attempt, if it gave no answer.
    pub(crate) fn unanswered(&self) -> Option<&Endpoint> {
        let is_silent = matches!(
            self.failure,
            Failure::NotSent(_) | Failure::Lost(_) | Failure::TimedOut { .. }
        );
        self.endpoint.as_ref().filter(|_| is_silent)
    }

    /// The error of a call after a further attempt. A refusal, such as that of a node without a majority, says more than another node
    /// that is down. The outcome and the number of attempts are always those of `latest`, because they cover the whole call.
    pub(crate) fn followed_by(self, latest: Self) -> Self {
        let is_down =
            matches!(latest.failure, Failure::NotSent(_) | Failure::TimedOut { sent: false, .. })
                && !latest.connect_error().is_some_and(ConnectError::is_tls_mismatch);
        if is_down && self.refusal().is_some() && self.endpoint != latest.endpoint {
            Self { outcome: latest.outcome, attempts: latest.attempts, ..self }
        } else {
            latest
        }
    }

    pub(crate) fn invalid(detail: impl Into<String>, write: bool) -> Self {
        Self {
            endpoint: None,
            failure: Failure::Invalid(detail.into()),
            outcome: write.then_some(Outcome::NotApplied),
            attempts: 0,
        }
    }

    /// A refusal without a response of its own, such as that of one operation of a batch, as an error.
    pub(crate) fn of_refusal(refusal: Refusal) -> Self {
        let (status, outcome) = (refusal.code.status(), refusal.outcome);
        let rejection = Rejection { status, refusal, request_id: None, retry_after: None };
        Self {
            endpoint: None,
            failure: Failure::Refused(Box::new(rejection)),
            outcome,
            attempts: 1,
        }
    }

    /// Adds a key to the message, unless the failure is that of a connection or of the whole cluster.
    pub(crate) fn about(mut self, key: &[u8]) -> Self {
        let suffix = format!(" (key {:?})", String::from_utf8_lossy(key));
        match &mut self.failure {
            Failure::Refused(rejection) if rejection.refusal.code != Code::NotPrimary => {
                rejection.refusal.detail.to_mut().push_str(&suffix);
            }
            Failure::Invalid(detail) | Failure::Malformed(detail) => detail.push_str(&suffix),
            _ => {}
        }
        self
    }

    /// The outcome of the write. `None` for reads.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        self.outcome
    }

    /// Whether a later call may succeed without any action of the caller: no server answers, or the cluster is busy or has no leader.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match &self.failure {
            Failure::Refused(rejection) => RetryOf::ClientCall.is_transient(rejection.status),
            Failure::Invalid(_) | Failure::Malformed(_) => false,
            _ => !self.connect_error().is_some_and(ConnectError::is_tls_mismatch),
        }
    }

    /// The code of the refusal, if a server refused the request.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.refusal().map(|refusal| refusal.code)
    }

    /// Whether the cluster is a mirror, or has been fenced.
    #[must_use]
    pub fn is_not_primary(&self) -> bool {
        self.code() == Some(Code::NotPrimary)
    }

    /// Whether the history that the call wanted to continue is gone, for example because a stream was created again.
    #[must_use]
    pub fn is_history_gone(&self) -> bool {
        self.code() == Some(Code::HistoryGone)
    }

    /// The server's cause, which tells errors with the same code apart. For example, `storage_full` has the cause `quota_exceeded` if a
    /// quota is full, and no cause if a node is full.
    #[must_use]
    pub fn cause_name(&self) -> Option<&'static str> {
        self.refusal()?.cause_name()
    }

    /// The cause that [`Error::cause_name`] names.
    #[must_use]
    pub fn refusal_cause(&self) -> Option<Cause> {
        self.refusal()?.cause.as_deref().cloned()
    }

    /// The code as the SDKs of all languages name it: that of the refusal, or else `invalid_argument`, `unavailable`, `timeout`, `tls` or
    /// `invalid_response`.
    #[must_use]
    pub fn code_name(&self) -> &'static str {
        match &self.failure {
            Failure::Refused(rejection) => {
                let is_foreign = rejection.status < 400
                    || rejection.refusal.code == Code::RouteNotFound
                        && rejection.request_id.is_none();
                if is_foreign { "invalid_response" } else { rejection.refusal.code.as_str() }
            }
            Failure::Invalid(_) => "invalid_argument",
            Failure::Malformed(_) => "invalid_response",
            Failure::TimedOut { .. } => "timeout",
            _ if self.connect_error().is_some_and(ConnectError::is_tls_mismatch) => "tls",
            Failure::NotSent(_) | Failure::Lost(_) => "unavailable",
        }
    }

    /// The refusal, if a server refused the request. Its `outcome` refers only to the last attempt; [`Error::outcome`] refers to the whole
    /// call.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        match &self.failure {
            Failure::Refused(rejection) => Some(&rejection.refusal),
            _ => None,
        }
    }

    /// Why no connection could be made, if the last attempt failed for this reason.
    #[must_use]
    pub fn connect_error(&self) -> Option<&ConnectError> {
        self.failure.connect_error()
    }
}

/// The refusal that a gateway passes on, with the outcome of all attempts.
impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let outcome = error.outcome;
        let code = match error.failure {
            Failure::Refused(rejection) => return Self { outcome, ..rejection.refusal },
            Failure::Invalid(_) => Code::InvalidArgument,
            Failure::Malformed(_) => Code::Internal,
            Failure::TimedOut { sent, .. } if sent || error.attempts == 0 => Code::Timeout,
            Failure::TimedOut { .. } | Failure::NotSent(_) | Failure::Lost(_) => Code::Unavailable,
        };
        Self { outcome, ..Self::new(code, error.to_string()) }
    }
}

impl Failure {
    pub(crate) fn connect_error(&self) -> Option<&ConnectError> {
        match self {
            Self::NotSent(cause) => cause.downcast_ref(),
            _ => None,
        }
    }

    /// Whether no server listens at the endpoint. The message of this error already names the endpoint.
    fn is_refused(&self) -> bool {
        self.connect_error().is_some_and(ConnectError::is_refused)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(detail) => f.write_str(detail),
            Self::NotSent(cause) if self.is_refused() => cause.fmt(f),
            Self::NotSent(cause) => write!(f, "cannot connect: {}", Chain(cause.as_ref())),
            Self::Lost(cause) => {
                write!(
                    f,
                    "the connection failed before the response arrived: {}",
                    Chain(cause.as_ref())
                )
            }
            Self::TimedOut { after, sent } => {
                let what = if *sent { "no response" } else { "no connection" };
                write!(f, "{what} within {} ms", after.as_millis())
            }
            Self::Malformed(detail) => write!(f, "the response is malformed: {detail}"),
            Self::Refused(rejection) => rejection.refusal.fmt(f),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(endpoint) = self.endpoint.as_ref().filter(|_| !self.failure.is_refused()) {
            write!(f, "{endpoint}: ")?;
        }
        write!(f, "{}", self.failure)?;
        if self.outcome == Some(Outcome::Unknown) {
            f.write_str(" (the write may have happened, or may still happen)")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.failure {
            Failure::NotSent(cause) | Failure::Lost(cause) => Some(cause.as_ref()),
            _ => None,
        }
    }
}

/// Formats an error with its causes, because the outermost one often says only "connection error". Repeated texts are left out.
struct Chain<'a>(&'a (dyn std::error::Error + 'static));

impl fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = self.0.to_string();
        f.write_str(&previous)?;
        let mut next = self.0.source();
        while let Some(cause) = next {
            let text = cause.to_string();
            if !previous.contains(&text) {
                write!(f, ": {text}")?;
                previous = text;
            }
            next = cause.source();
        }
        Ok(())
    }
}
