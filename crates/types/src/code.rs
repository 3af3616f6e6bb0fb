//! The codes of refusals, with their names, statuses and titles.

use std::fmt;

/// The statuses of `google.rpc.Code` that refusals have.
enum Grpc {
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = ($name:literal, $status:literal, $grpc:ident, $title:literal),)*) => {
        /// The machine-readable reason of a refusal. Names, statuses and their meaning are part of the public interface.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Code {
            $($(#[$doc])* $code,)*
        }

        impl Code {
            /// All codes.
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

            /// The number of the code's gRPC status.
            #[must_use]
            pub fn grpc_status(self) -> i32 {
                match self {
                    $(Self::$code => Grpc::$grpc as i32,)*
                }
            }

            /// The title of a problem document with the code.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self {
                    $(Self::$code => $title,)*
                }
            }
        }
    };
}

codes! {
    /// A key, query, header or body is malformed.
    InvalidArgument = ("invalid_argument", 400, InvalidArgument, "The request is malformed"),
    /// The keys of an atomic batch have different hash tags.
    CrossShard = ("cross_shard", 400, InvalidArgument, "An atomic batch reaches over more than one hash tag"),
    /// Credentials are missing or wrong.
    Unauthenticated = ("unauthenticated", 401, Unauthenticated, "Credentials are missing or wrong"),
    /// The principal lacks the permission.
    PermissionDenied = ("permission_denied", 403, PermissionDenied, "Not permitted"),
    /// The key does not exist.
    KeyNotFound = ("key_not_found", 404, NotFound, "The key is absent"),
    /// The route does not exist.
    RouteNotFound = ("route_not_found", 404, Unimplemented, "There is no such route"),
    /// The route does not support this method.
    MethodNotAllowed = ("method_not_allowed", 405, Unimplemented, "The route does not know this method"),
    /// The route does not accept this type of body.
    UnsupportedMediaType = ("unsupported_media_type", 415, InvalidArgument, "The body is of a type that the route does not take"),
    /// The request to a loopback listener has a foreign `Host` header.
    Misdirected = ("misdirected", 421, InvalidArgument, "The request is meant for another host"),
    /// The changes after a watch token are no longer kept.
    HistoryGone = ("history_gone", 410, OutOfRange, "The changes after this token are no longer kept"),
    /// A condition is not met.
    PreconditionFailed = ("precondition_failed", 412, Aborted, "The condition does not hold"),
    /// A key, value or body exceeds its limit.
    TooLarge = ("too_large", 413, InvalidArgument, "Larger than the limit"),
    /// The session of a retry is no longer known.
    SessionExpired = ("session_expired", 409, FailedPrecondition, "The session is no longer known"),
    /// The state of the cluster forbids the change.
    Conflict = ("conflict", 409, Aborted, "The present state forbids it"),
    /// The cluster is a mirror, or has been fenced.
    NotPrimary = ("not_primary", 409, FailedPrecondition, "This cluster is not the primary"),
    /// The idempotency key was used for a different request.
    IdempotencyMismatch = ("idempotency_mismatch", 422, InvalidArgument, "The idempotency key was used for another request"),
    /// The node has too many requests.
    Overloaded = ("overloaded", 429, ResourceExhausted, "Too many requests are in progress"),
    /// The server has a bug.
    Internal = ("internal", 500, Internal, "An internal error"),
    /// No leader is known, the leader changed, the staleness of a read is unknown, or the shard is closed.
    Unavailable = ("unavailable", 503, Unavailable, "Not available now"),
    /// The deadline of the request passed.
    Timeout = ("timeout", 504, DeadlineExceeded, "The request's time ran out"),
    /// The disk or a quota is full.
    StorageFull = ("storage_full", 507, ResourceExhausted, "The disk, the memory or the quota is full"),
}

/// Whether a later attempt may succeed without any action of the user: the server is overloaded, unreachable behind a proxy,
/// unavailable, or out of time.
#[must_use]
pub fn is_transient(status: u16) -> bool {
    matches!(status, 429 | 502..=504)
}

impl Code {
    /// See [`is_transient`].
    #[must_use]
    pub fn is_transient(self) -> bool {
        is_transient(self.status())
    }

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
