"""The Python client for Rondo.

    with rondo.Client(["n1", "n2", "n3"]) as db:
        db.put("carts", "alice", ["tea"])
        print(db.get("carts", "alice").value)

AsyncClient has the same methods for asyncio. Both fail over between nodes, and never repeat a write
that could then be applied twice. They raise OutcomeUnknownError instead.
"""

from ._blocking import Client, Lock
from ._client import AsyncClient
from ._errors import (
    InvalidArgumentError,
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
from ._model import EXISTS, NO_CONTEXT, Duration, Key, Level, Object, Receipt, TxnResult, Version
from ._operations import Check, Delete, Get, Operation, Patch, Put, Txn

__all__ = [
    "EXISTS",
    "NO_CONTEXT",
    "AsyncClient",
    "AsyncLock",
    "Check",
    "Client",
    "Delete",
    "Duration",
    "Get",
    "InvalidArgumentError",
    "Key",
    "Level",
    "Lock",
    "LockLostError",
    "NotAppliedError",
    "Object",
    "Operation",
    "OutOfBoundsError",
    "OutcomeUnknownError",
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
]
