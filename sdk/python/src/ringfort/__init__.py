"""The client of Ringfort, a distributed key-value store.

`Client` serves threads, and `AsyncClient` serves asyncio. Both have the same calls.
"""

from ringfort._arguments import Data, Duration
from ringfort._asyncio.client import AsyncClient
from ringfort._asyncio.lock import AsyncLock
from ringfort._asyncio.stream import AsyncStream
from ringfort._asyncio.transaction import AsyncTransaction
from ringfort._asyncio.watch import AsyncLocalCopy, AsyncWatch
from ringfort.errors import (
    ClosedError,
    ConflictError,
    DeadlineError,
    InternalError,
    InvalidArgumentError,
    InvalidResponseError,
    KeyNotFoundError,
    LockError,
    LockHeldError,
    LockLostError,
    LockRefusedError,
    NotPrimaryError,
    Outcome,
    OverloadedError,
    PermissionDeniedError,
    PreconditionFailedError,
    RingfortError,
    TlsError,
    TooLargeError,
    TransientError,
    UnauthenticatedError,
    UnavailableError,
)
from ringfort.generated.client import Client
from ringfort.generated.lock import Lock
from ringfort.generated.stream import Stream
from ringfort.generated.transaction import Transaction
from ringfort.generated.watch import LocalCopy, Watch
from ringfort.operations import (
    Append,
    Check,
    Condition,
    Delete,
    Expire,
    Get,
    Increment,
    Operation,
    Publish,
    Put,
)
from ringfort.results import Claim, Delivery, Event, GroupInfo, Item, Message, Messages, StreamInfo

__all__ = [
    "Append",
    "AsyncClient",
    "AsyncLocalCopy",
    "AsyncLock",
    "AsyncStream",
    "AsyncTransaction",
    "AsyncWatch",
    "Check",
    "Claim",
    "Client",
    "ClosedError",
    "Condition",
    "ConflictError",
    "Data",
    "DeadlineError",
    "Delete",
    "Delivery",
    "Duration",
    "Event",
    "Expire",
    "Get",
    "GroupInfo",
    "Increment",
    "InternalError",
    "InvalidArgumentError",
    "InvalidResponseError",
    "Item",
    "KeyNotFoundError",
    "LocalCopy",
    "Lock",
    "LockError",
    "LockHeldError",
    "LockLostError",
    "LockRefusedError",
    "Message",
    "Messages",
    "NotPrimaryError",
    "Operation",
    "Outcome",
    "OverloadedError",
    "PermissionDeniedError",
    "PreconditionFailedError",
    "Publish",
    "Put",
    "RingfortError",
    "Stream",
    "StreamInfo",
    "TlsError",
    "TooLargeError",
    "Transaction",
    "TransientError",
    "UnauthenticatedError",
    "UnavailableError",
    "Watch",
]
