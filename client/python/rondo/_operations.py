"""The operations of batches and transactions."""

import base64
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, TypeAlias

from ._errors import InvalidArgumentError
from ._model import EXISTS, NO_CONTEXT, Duration, Key, Object
from ._wire import Document, encode_duration, encode_key, encode_value, key_text


@dataclass(frozen=True)
class Get:
    """Reads a key."""

    key: Key
    _: KW_ONLY
    context: str | None = None


@dataclass(frozen=True)
class Put:
    """Writes a value, like Client.put."""

    key: Key
    value: object
    _: KW_ONLY
    context: str | None = None
    ttl: Duration | None = None
    content_type: str | None = None


@dataclass(frozen=True)
class Patch:
    """Changes fields of a JSON object, like Client.patch."""

    key: Key
    patch: dict[str, Any] | bytes
    _: KW_ONLY
    context: str | None = None
    ttl: Duration | None = None


@dataclass(frozen=True)
class Delete:
    """Deletes a key, if it exists."""

    key: Key
    _: KW_ONLY
    context: str | None = None


@dataclass(frozen=True)
class Check:
    """Requires that a key still has a context, or EXISTS. Only transactions support it."""

    key: Key
    context: str


Operation: TypeAlias = Get | Put | Patch | Delete | Check


def is_write(operation: Operation) -> bool:
    return not isinstance(operation, (Get, Check))


def encode_operation(
    operation: Operation, context: str | None, bucket: str | None = None
) -> Document:
    action = type(operation).__name__.lower()
    fields: Document = {"bucket": bucket, action: encode_key(operation.key), "context": context}
    if isinstance(operation, (Put, Patch)):
        fields["ttl"] = encode_duration(operation.ttl)
    if isinstance(operation, Put):
        fields["content_type"] = operation.content_type
    fields = {name: value for name, value in fields.items() if value is not None}

    if isinstance(operation, (Put, Patch)):
        value = operation.value if isinstance(operation, Put) else operation.patch
        if isinstance(value, (bytes, bytearray, memoryview)) or "content_type" in fields:
            data = encode_value(value, fields.get("content_type"))
            fields["base64"] = base64.b64encode(data).decode()
        else:
            fields["value"] = value
    return fields


def replayed_result(operation: Operation, revision: str) -> Document:
    """Return what follows from the operation's transaction having committed with a revision."""
    if isinstance(operation, Delete):
        return {"context": NO_CONTEXT}
    if isinstance(operation, Check) and operation.context == EXISTS:
        return {"context": ""}  # the revision is unknown
    return {"context": revision if is_write(operation) else operation.context or ""}


class Txn:
    """Holds what Client.transact has read, and buffers writes.

    Any key can be written, but only once, and cannot be read afterwards.
    """

    def __init__(self, reads: list[Object]) -> None:
        self._reads = {(read.bucket, read.key): read for read in reads}
        # The keys that were read come first.
        self._operations: dict[tuple[str, str], Operation] = {
            name: Check(read.key, read.context) for name, read in self._reads.items()
        }
        self._ended = False

    def get(self, bucket: str, key: Key) -> Object:
        """Return one of the keys that were passed to transact."""
        name = (bucket, key_text(key))
        if name not in self._reads:
            raise InvalidArgumentError(f"{name} was not read: add it to the keys of transact")
        if is_write(self._operations[name]):
            raise InvalidArgumentError(f"{name} is read after it was written: call get first")
        return self._reads[name]

    def put(
        self,
        bucket: str,
        key: Key,
        value: object,
        *,
        ttl: Duration | None = None,
        content_type: str | None = None,
    ) -> None:
        """Buffer a write of the value as it is now."""
        data = encode_value(value, content_type)
        self._write(bucket, Put(key, data, ttl=ttl, content_type=content_type))

    def patch(
        self, bucket: str, key: Key, patch: dict[str, Any] | bytes, *, ttl: Duration | None = None
    ) -> None:
        """Buffer a change to fields of a JSON object."""
        self._write(bucket, Patch(key, encode_value(patch), ttl=ttl))

    def delete(self, bucket: str, key: Key) -> None:
        """Buffer a delete."""
        self._write(bucket, Delete(key))

    def _write(self, bucket: str, operation: Put | Patch | Delete) -> None:
        name = (bucket, key_text(operation.key))
        if self._ended:
            raise InvalidArgumentError(f"{name} is written after the function has returned")
        earlier = self._operations.get(name)
        if earlier and is_write(earlier):
            # If the last write won, a transfer from an account to itself would create money.
            raise InvalidArgumentError(f"{name} is written twice: combine the changes in one write")
        self._operations[name] = replace(operation, context=earlier.context if earlier else None)
