//! Why a request to S3 has failed, and what follows from that.

use std::error::Error;

use ringfort_request::RetryOf;

use super::xml;

/// The codes of answers that a later attempt can overcome, although their status is not 5xx.
const TRANSIENT_CODES: [&str; 10] = [
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    "ConditionalRequestConflict",
    "OperationAborted",
    // The service that keeps the keys of encrypted objects has a rate limit.
    "ThrottlingException",
    "KMS.ThrottlingException",
    // The completion of an upload reports these two with the status 200.
    "InternalError",
    "SlowDown",
];

/// The codes with which servers refuse a header that they do not support.
const HEADER_CODES: [&str; 8] = [
    "",
    "NotImplemented",
    "InvalidArgument",
    "InvalidDigest",
    "InvalidRequest",
    "BadRequest",
    "UnsupportedArgument",
    "UnsupportedHeader",
];

const DETAIL_CHARS_MAX: usize = 600;

/// The failure of one attempt.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    /// No complete answer has arrived. The request may have taken effect.
    #[error("{0}")]
    Unanswered(String),
    /// The provider of the credentials has failed, so nothing was sent.
    #[error("the credentials cannot be fetched: {0}")]
    Credentials(String),
    /// The server has answered with an error. The answer to a `HEAD` request has an empty code.
    #[error("the server answers {status}{}{}", prefixed(" ", code), prefixed(": ", message))]
    Refused { status: u16, code: String, message: String },
    /// The server has reported success, but its answer cannot be used.
    #[error("{0}")]
    Unusable(String),
}

impl Failure {
    pub(super) fn refused(status: u16, body: &str) -> Self {
        let text = |name| printable(&xml::text(body, name).unwrap_or_default());
        Self::Refused { status, code: text("Code"), message: text("Message") }
    }

    /// Whether the same request may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Unanswered(_) | Self::Credentials(_) => true,
            Self::Refused { status, code, .. } => {
                RetryOf::ObjectStore.is_transient(*status)
                    || TRANSIENT_CODES.contains(&code.as_str())
            }
            Self::Unusable(_) => false,
        }
    }

    /// Whether an S3 server has answered, as opposed to nobody or a proxy without a server behind it.
    pub(super) fn is_from_server(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if !code.is_empty()) || !self.is_transient()
    }

    /// Whether requests for other objects can still succeed.
    pub(super) fn is_about_one_object(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                matches!(status, 400 | 402..500)
                    && !self.is_transient()
                    && remedy_for_bucket(*status, code).is_none()
            }
            Self::Unusable(_) => true,
            Self::Unanswered(_) | Self::Credentials(_) => false,
        }
    }

    /// Whether the request may succeed without its checksum or its condition.
    pub(super) fn may_be_about_a_header(&self) -> bool {
        matches!(self, Self::Refused { status, code, .. }
            if *status == 501 || *status == 400 && HEADER_CODES.contains(&code.as_str()))
    }

    pub(super) fn status(&self) -> Option<u16> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// What the user can do, as a sentence.
    pub(super) fn remedy(&self) -> Option<&'static str> {
        let Self::Refused { status, code, .. } = self else { return None };
        remedy_for_bucket(*status, code).or(match (*status, code.as_str()) {
            (_, "InvalidObjectState") => Some(
                "The object is archived: restore it in S3 first, for example with `aws s3api restore-object`",
            ),
            (_, code) if code.starts_with("KMS.") => {
                Some("Enable the KMS key of the object, or cancel the deletion of that key")
            }
            (_, "ObjectLocked") => Some("The object can be deleted when its lock has expired"),
            (403, _) => Some(
                "Check the permissions of the S3 user, and the object's encryption key, retention period and legal hold",
            ),
            _ => None,
        })
    }
}

/// Finds the failure that the transport has handed to the library.
impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let own = causes(&error).find_map(|cause| cause.downcast_ref::<Self>());
        own.cloned().unwrap_or_else(|| Self::Unusable(describe(&error)))
    }
}

/// The text of an error, with its deepest cause.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    let text = error.to_string();
    match causes(error).last().map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => printable(&format!("{text}: {cause}")),
        _ => printable(&text),
    }
}

/// `None`: the answer does not concern every request to the bucket.
fn remedy_for_bucket(status: u16, code: &str) -> Option<&'static str> {
    match (status, code) {
        (_, "NoSuchBucket" | "InvalidBucketName") => {
            Some("Check the name of the bucket, or create the bucket")
        }
        (401, _)
        | (
            _,
            "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "ExpiredToken"
            | "InvalidToken"
            | "AllAccessDisabled",
        ) => Some("Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN"),
        (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => {
            Some("Set AWS_REGION to the region of the bucket")
        }
        (_, "RequestTimeTooSkewed") => Some("Correct the clock of this machine"),
        _ => None,
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn printable(text: &str) -> String {
    let text = text.trim_end_matches('.');
    text.chars().filter(|char| !char.is_control()).take(DETAIL_CHARS_MAX).collect()
}

fn prefixed(prefix: &str, text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{prefix}{text}") }
}
