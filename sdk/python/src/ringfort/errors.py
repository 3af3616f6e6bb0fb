"""The errors of the SDK. Programs can tell them apart by their class or by their `code`."""

from typing import Any, Literal

Outcome = Literal["not_applied", "unknown"]

_SHOWN_KEY_BYTES_MAX = 200


class RingfortError(Exception):
    """The base of all errors, and the class of those whose code has no class of its own."""

    code: str = ""
    cause_name: str | None = None
    """Tells errors with the same code apart, such as `quota_exceeded` for `storage_full`."""
    outcome: Outcome | None = None
    """Whether a write may have happened, in any of its attempts. A read has none."""
    key: bytes | None = None
    """The key, channel or stream of the call that has failed, without the client's prefix."""
    current_version: int | None = None
    """The version at which a condition has failed. It is 0 for an absent key."""
    failed_op: int | None = None
    """The position of the operation that has failed a transaction or an atomic batch."""
    failed_check: int | None = None
    """The position of the check that has failed a transaction."""
    status: int | None = None
    """The HTTP status, if a server has refused the whole request."""
    request_id: str | None = None
    """Identifies that request in the server's log."""
    retry_after: float = 0
    """The seconds that the server has asked to wait."""
    replayed: bool = False
    """Whether this is the remembered answer to an earlier request."""
    _is_of_operation: bool = False
    """Whether the server has refused one operation of a batch, and not the request."""
    _doubt: str = "the write may have happened"

    def __init__(self, message: str, outcome: Outcome | None = None) -> None:
        super().__init__(message)
        self.outcome = outcome

    def _note_other_writes(self) -> None:
        """Makes the outcome `unknown`, and casts no doubt on a write that was refused."""
        if self.outcome != "unknown":
            self.outcome = "unknown"
            self._doubt = "other writes of the batch were or may have been applied"

    def __str__(self) -> str:
        doubt = f" ({self._doubt})" if self.outcome == "unknown" else ""
        name = repr((self.key or b"")[:_SHOWN_KEY_BYTES_MAX].decode(errors="backslashreplace"))
        place = f", on the key {name}" if self.key and name not in self.args[0] else ""
        return f"{self.code}: {self.args[0]}{place}{doubt}"


class BatchError(RingfortError):
    """An operation of a batch has failed for another reason than its condition.

    `code`, `cause_name` and `key` are those of the first such failure, which is the `__cause__`.
    The `outcome` is `not_applied` only if no write of the batch was applied or is in doubt.
    """

    results: list[Any]
    """The result or the error of each operation, in the order of the batch."""


class InvalidArgumentError(RingfortError, ValueError):
    """An argument or a setting is refused."""

    code = "invalid_argument"


class TooLargeError(RingfortError):
    """A key, a value or a request exceeds its limit."""

    code = "too_large"


class UnauthenticatedError(RingfortError):
    """Credentials are missing, wrong or expired."""

    code = "unauthenticated"


class PermissionDeniedError(RingfortError):
    """The user lacks a permission."""

    code = "permission_denied"


class KeyNotFoundError(RingfortError):
    """An `expire` has found no key."""

    code = "key_not_found"


class PreconditionFailedError(RingfortError):
    """A condition does not hold, or an increment would leave its bounds."""

    code = "precondition_failed"


class ConflictError(RingfortError):
    """The state of a key or of the cluster forbids the change."""

    code = "conflict"


class HistoryGoneError(RingfortError):
    """The stream is not the one that you have read so far. Read it again from the beginning."""

    code = "history_gone"


class NotPrimaryError(RingfortError):
    """All endpoints of the client belong to a mirror, which serves only stale reads."""

    code = "not_primary"
    primary: str | None = None
    """A URL of the primary, if the mirror knows one. The client does not go there."""


class TransientError(RingfortError):
    """A failure that may pass by itself. The client has retried for as long as it could."""


class UnavailableError(TransientError):
    """No server could be reached, or too few replicas."""

    code = "unavailable"


class DeadlineError(TransientError):
    """No server has answered in time."""

    code = "timeout"


class OverloadedError(TransientError):
    """The server cannot take the request now."""

    code = "overloaded"


class InternalError(TransientError):
    """A fault of the server. Report it with the `request_id`."""

    code = "internal"


class TlsError(RingfortError):
    """A certificate was refused, or the server does not use TLS."""

    code = "tls"


class InvalidResponseError(RingfortError):
    """The answer is not one of Ringfort."""

    code = "invalid_response"


class ClosedError(RingfortError):
    """The client is closed."""

    code = "cancelled"


class JobCancelledError(RingfortError):
    """The handler of a job must stop, because of its timeout, a lost lease or a shutdown."""

    code = "cancelled"


class HandlerAbortedError(RingfortError):
    """A handler has raised the `__cause__`, which is no `Exception`, such as `CancelledError`."""

    code = "handler_aborted"


class ConsumerStuckError(RingfortError):
    """All handlers of a consumer still run long after their timeout. Restart the process."""

    code = "consumer_stuck"


class LockError(RingfortError):
    """A lock was not acquired, or is lost."""


class LockHeldError(LockError):
    """Another holder has the lock, and the wait is over."""

    code = "lock_held"


class LockLostError(LockError):
    """The lock was not renewed in time, or its key was changed."""

    code = "lock_lost"


class LockRefusedError(LockError):
    """A node evicts keys, and could remove the lock before it expires."""

    code = "lock_refused"
