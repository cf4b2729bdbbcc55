"""The Python client for Rondo.

    with rondodb.Client(["n1", "n2", "n3"]) as db:
        db.put("carts", "alice", ["tea"])
        print(db.get("carts", "alice").value)

AsyncClient has the same methods for asyncio. Both fail over between nodes, and never repeat a write
that could then be applied twice. They raise OutcomeUnknownError instead.
"""

from ._blocking import Client, Lock
from ._client import AsyncClient
from ._errors import (
    InvalidArgumentError,
    LockHeldError,
    LockLostError,
    NotAppliedError,
    OutcomeUnknownError,
    OutOfBoundsError,
    PreconditionFailedError,
    ResultExpiredError,
    RondoError,
    SiblingsError,
)
from ._lock import AsyncLock
from ._model import (
    EXISTS,
    NO_CONTEXT,
    ChangePage,
    Duration,
    Entry,
    Key,
    Level,
    Moment,
    Page,
    PastVersion,
    Receipt,
    TxnResult,
    Version,
    Where,
    WriteResult,
)
from ._operations import Check, Delete, Get, Operation, Patch, Put, Txn
from ._version import VERSION

__version__ = VERSION

__all__ = [
    "EXISTS",
    "NO_CONTEXT",
    "AsyncClient",
    "AsyncLock",
    "ChangePage",
    "Check",
    "Client",
    "Delete",
    "Duration",
    "Entry",
    "Get",
    "InvalidArgumentError",
    "Key",
    "Level",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "Moment",
    "NotAppliedError",
    "Operation",
    "OutOfBoundsError",
    "OutcomeUnknownError",
    "Page",
    "PastVersion",
    "Patch",
    "PreconditionFailedError",
    "Put",
    "Receipt",
    "ResultExpiredError",
    "RondoError",
    "SiblingsError",
    "Txn",
    "TxnResult",
    "Version",
    "Where",
    "WriteResult",
]
