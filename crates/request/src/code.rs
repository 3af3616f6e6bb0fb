//! The codes of refusals, with their names and HTTP statuses.

use std::fmt;

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = ($name:literal, $status:literal),)*) => {
        /// The machine-readable reason of a refusal. Names, statuses and their meaning are part of the public interface.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Code {
            $($(#[$doc])* $code,)*
        }

        impl Code {
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$code),*];

            /// The code in responses, metrics and logs.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// The HTTP status of the code.
            #[must_use]
            pub fn status(self) -> u16 {
                match self {
                    $(Self::$code => $status,)*
                }
            }
        }
    };
}

codes! {
    /// A key, query, header or body is malformed.
    InvalidArgument = ("invalid_argument", 400),
    /// The keys of an atomic batch have different hash tags.
    CrossShard = ("cross_shard", 400),
    /// Credentials are missing or wrong.
    Unauthenticated = ("unauthenticated", 401),
    /// The principal lacks the permission.
    PermissionDenied = ("permission_denied", 403),
    /// The key does not exist.
    KeyNotFound = ("key_not_found", 404),
    /// The route does not exist.
    RouteNotFound = ("route_not_found", 404),
    /// The route does not support this method.
    MethodNotAllowed = ("method_not_allowed", 405),
    /// The route does not accept this type of body.
    UnsupportedMediaType = ("unsupported_media_type", 415),
    /// The request to a loopback listener has a foreign `Host` header.
    Misdirected = ("misdirected", 421),
    /// The changes after a watch token are no longer kept.
    HistoryGone = ("history_gone", 410),
    /// A condition is not met.
    PreconditionFailed = ("precondition_failed", 412),
    /// A key, value or body exceeds its limit.
    TooLarge = ("too_large", 413),
    /// The session of a retry is no longer known.
    SessionExpired = ("session_expired", 409),
    /// The state of the cluster forbids the change.
    Conflict = ("conflict", 409),
    /// The cluster is a mirror, or has been fenced.
    NotPrimary = ("not_primary", 409),
    /// The idempotency key was used for a different request.
    IdempotencyMismatch = ("idempotency_mismatch", 422),
    /// The node has too many requests.
    Overloaded = ("overloaded", 429),
    /// The server has a bug.
    Internal = ("internal", 500),
    /// No leader is known, the leader changed, the staleness of a read is unknown, or the shard is closed.
    Unavailable = ("unavailable", 503),
    /// The deadline of the request passed.
    Timeout = ("timeout", 504),
    /// The disk or a quota is full.
    StorageFull = ("storage_full", 507),
}

impl Code {
    /// Parses a code.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.as_str() == text)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
