//! Exit codes, and failures that carry one.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

use ringfort_client::{ConnectError, Endpoint, Error, Failure as ClientFailure};
use ringfort_request::Cause;
use ringfort_types::{Code, Outcome};
use serde_json::json;

use crate::output::Format;
use crate::starting::is_refused_connection;

/// Why the command has not sent the credentials of the URL or the profile, and what to pass instead. Unset: the command has withheld none.
/// A process runs one command, and any of its calls can be the one that is refused.
pub(crate) static WHY_WITHHELD: OnceLock<String> = OnceLock::new();

/// How a command ended. The numbers are part of the outside contract.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done = 0,
    /// The answer is no: absent, or a condition did not hold.
    No = 1,
    /// Usage or configuration.
    Usage = 2,
    /// Not done: unreachable, refused, or `not_applied`.
    NotDone = 3,
    /// A write's outcome is unknown.
    Unknown = 4,
    /// `lock`: the command cannot be started.
    NotStarted = 126,
    /// `lock`: the command does not exist.
    NotFound = 127,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// A command that failed, and what standard error says about it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// Empty: nothing is to be said.
    message: String,
    /// What a program reads instead of the message.
    document: Option<Box<serde_json::Value>>,
    /// The cause for which a server refused the call.
    pub(crate) cause: Option<Cause>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Display) -> Self {
        Self { exit, message: message.to_string(), document: None, cause: None }
    }

    /// Wrong usage or configuration.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// It could not be done, and nothing was changed.
    pub(crate) fn not_done(message: impl Display) -> Self {
        Self::new(Exit::NotDone, message)
    }

    /// A failed call to a server.
    pub(crate) fn of_call(error: &Error, format: Format) -> Self {
        let exit = exit_of(error);
        let what = match &error.endpoint {
            Some(endpoint) if is_refused_connection(error) => Some(no_server_at(endpoint)),
            _ => None,
        };
        let document = (format == Format::Json).then(|| {
            let refusal = error.refusal();
            Box::new(json!({
                "error": what.clone().unwrap_or_else(|| error.failure.to_string()),
                "code": error.code().map(Code::as_str),
                "cause": error.cause_name(),
                "outcome": error.outcome().map(Outcome::as_str),
                "current_version": refusal.and_then(|refusal| refusal.current_version).map(|version| version.0),
                "endpoint": error.endpoint.as_ref().map(ToString::to_string),
                "request_id": request_id(error),
                "attempts": error.attempts,
            }))
        });
        let mut message = what.unwrap_or_else(|| error.to_string());
        // A server that requires a client certificate refuses the handshake.
        let is_not_admitted = error.code() == Some(Code::Unauthenticated)
            || error.connect_error().is_some_and(ConnectError::is_tls_mismatch);
        let withheld = WHY_WITHHELD.get().map(String::as_str).filter(|_| is_not_admitted);
        if let Some(hint) = withheld.or_else(|| hint(error.code()?)) {
            message += &format!("\n{hint}");
        }
        if error.code() == Some(Code::MethodNotAllowed) {
            message += "\nIf the server is older than this command line, upgrade it, or use the command line of its version.";
        }
        let failure = Self { exit, message, document, cause: error.refusal_cause() };
        withheld.into_iter().fold(failure, |failure, why| failure.with_member("hint", json!(why)))
    }

    pub(crate) fn into_message(self) -> String {
        self.message
    }

    /// The same failure, whose message begins with its subject.
    pub(crate) fn about(self, subject: impl Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }

    /// The same failure, whose message ends with a line of advice.
    pub(crate) fn with_advice(self, advice: &str) -> Self {
        Self { message: format!("{}\n{advice}", self.message), ..self }
    }

    /// The same failure with one more member in its JSON document, if it has one.
    pub(crate) fn with_member(mut self, name: &str, value: serde_json::Value) -> Self {
        if let Some(members) = self.document.as_mut().and_then(|document| document.as_object_mut())
        {
            members.insert(name.to_owned(), value);
        }
        self
    }

    /// The same failure in this output format.
    pub(crate) fn in_format(mut self, format: Format) -> Self {
        if format == Format::Json && self.document.is_none() && !self.message.is_empty() {
            self.document = Some(Box::new(json!({ "error": self.message })));
        }
        self
    }

    /// Prints the message on standard error, if there is one.
    pub(crate) fn report(&self) {
        let text = match &self.document {
            Some(document) => format!("{document}\n"),
            None if self.message.is_empty() => return,
            None => format!("ringfort: {}\n", self.message),
        };
        // If standard error is closed, the exit code still reports the failure.
        io::stderr().write_all(text.as_bytes()).unwrap_or_default();
    }
}

/// What the user can do about a refusal for lack of credentials or rights.
pub(crate) fn hint(code: Code) -> Option<&'static str> {
    match code {
        Code::Unauthenticated => Some(
            "Give valid credentials with --user, --token-file, or --cert and --key. `ringfort auth token` replaces an expired token.",
        ),
        Code::PermissionDenied => Some(
            "`ringfort auth whoami` shows your rights. An administrator grants more with `ringfort auth role` and `ringfort auth user`.",
        ),
        _ => None,
    }
}

/// The message if no program listens at an endpoint.
fn no_server_at(endpoint: &Endpoint) -> String {
    // Only a user of the default address may not have a cluster yet.
    let first_steps = match *endpoint == Endpoint::default() {
        true => " To try Ringfort on this machine, run `ringfort dev`.",
        false => "",
    };
    format!(
        "No server is listening at {endpoint}. Start that node, or name another node with --endpoint.{first_steps}"
    )
}

fn request_id(error: &Error) -> Option<&str> {
    match &error.failure {
        ClientFailure::Refused(rejection) => rejection.request_id.as_deref(),
        _ => None,
    }
}

fn exit_of(error: &Error) -> Exit {
    match (&error.failure, error.outcome(), error.code()) {
        (_, Some(Outcome::Unknown), _) => Exit::Unknown,
        (ClientFailure::Invalid(_), _, _) => Exit::Usage,
        (_, _, Some(Code::PreconditionFailed | Code::KeyNotFound)) => Exit::No,
        _ => Exit::NotDone,
    }
}

/// Output that cannot be written, of a command that only had to print it: see [`crate::output::print_answer`] for the others.
/// A reader that has enough (`| head`) is no failure; nothing more is said then.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(Exit::Done, "");
        }
        Self::new(Exit::NotDone, format_args!("the output cannot be written: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use ringfort_client::{Failure as F, Rejection};
    use ringfort_types::{Refusal, Version};

    use super::*;

    fn error(failure: F, outcome: Option<Outcome>) -> Error {
        Error { endpoint: None, failure, outcome, attempts: 1 }
    }

    fn refused(refusal: Refusal) -> Error {
        let outcome = refusal.outcome;
        let rejection = Rejection {
            status: refusal.code.status(),
            refusal,
            request_id: None,
            retry_after: None,
        };
        error(F::Refused(Box::new(rejection)), outcome)
    }

    #[test]
    fn a_method_that_the_server_lacks_leaves_a_way_forward() {
        let error = refused(Refusal::not_applied(Code::MethodNotAllowed, "no PATCH"));
        assert!(Failure::of_call(&error, Format::Table).message.contains("upgrade it"));
    }

    #[test]
    fn exit_codes_are_those_of_the_contract() {
        use Outcome::{NotApplied, Unknown};
        let not_sent = |outcome| error(F::NotSent("x".into()), outcome);
        for (error, exit) in [
            (not_sent(None), Exit::NotDone),
            (not_sent(Some(NotApplied)), Exit::NotDone),
            (not_sent(Some(Unknown)), Exit::Unknown),
            (error(F::Lost("x".into()), Some(Unknown)), Exit::Unknown),
            (error(F::Lost("x".into()), None), Exit::NotDone),
            (error(F::Invalid("x".into()), Some(NotApplied)), Exit::Usage),
            (refused(Refusal::precondition(Version(3))), Exit::No),
            (refused(Refusal::not_applied(Code::StorageFull, "")), Exit::NotDone),
            (refused(Refusal::not_applied(Code::InvalidArgument, "")), Exit::NotDone),
            (refused(Refusal::unknown(Code::Timeout, "")), Exit::Unknown),
            (refused(Refusal::new(Code::Unavailable, "")), Exit::NotDone),
        ] {
            assert_eq!(exit_of(&error), exit, "{error}");
        }
    }
}
