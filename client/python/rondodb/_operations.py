"""The operations of batches and transactions."""

import base64
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, TypeAlias

from ._errors import InvalidArgumentError
from ._model import EXISTS, NO_CONTEXT, UNSET, Duration, Entry, Key, Unset, WriteResult, for_rewrite
from ._values import ValueEncoder
from ._wire import (
    Document,
    decode_entry,
    decode_write,
    encode_key,
    encode_string,
    encode_ttl,
    key_text,
)


@dataclass(frozen=True)
class Get:
    """Reads a key."""

    key: Key
    _: KW_ONLY
    context: str | Unset = UNSET


@dataclass(frozen=True)
class Put:
    """Writes a value, like Client.put."""

    key: Key
    value: object
    _: KW_ONLY
    context: str | Unset = UNSET
    ttl: Duration | None = None
    content_type: str | None = None


@dataclass(frozen=True)
class Patch:
    """Changes fields of a JSON object, like Client.patch."""

    key: Key
    patch: dict[str, Any] | bytes
    _: KW_ONLY
    context: str | Unset = UNSET
    ttl: Duration | None = None


@dataclass(frozen=True)
class Delete:
    """Deletes a key, if it exists."""

    key: Key
    _: KW_ONLY
    context: str | Unset = UNSET


@dataclass(frozen=True)
class Check:
    """Requires that a key still has a context, or EXISTS. Only transactions support it."""

    key: Key
    context: str


Operation: TypeAlias = Get | Put | Patch | Delete | Check


def is_write(operation: Operation) -> bool:
    return not isinstance(operation, (Get, Check))


def encode_operation(
    encoder: ValueEncoder, operation: Operation, context: str | None, bucket: str | None = None
) -> bytes:
    fields = f'{{"{type(operation).__name__.lower()}":{encode_key(operation.key)}'
    if bucket is not None:
        fields += f',"bucket":{encode_string(bucket)}'
    if context is not None:
        fields += f',"context":{encode_string(context)}'
    if not isinstance(operation, (Put, Patch)):
        return fields.encode() + b"}"

    if isinstance(operation, Put):
        data, content_type = encoder.encode(operation.value, operation.content_type)
        fields += f',"content_type":{encode_string(content_type)}'
        is_json = operation.content_type is None and type(operation.value) is not bytes
    else:
        data = encoder.encode_patch(operation.patch)
        is_json = type(operation.patch) is not bytes
    if operation.ttl is not None:
        fields += f',"ttl":"{encode_ttl(operation.ttl)}"'
    # Only JSON from the encoder is embedded: other bytes could alter the next operation.
    if is_json:
        return b'%b,"value":%b}' % (fields.encode(), data)
    return b'%b,"base64":"%b"}' % (fields.encode(), base64.b64encode(data))


def decode_result(bucket: str, operation: Operation, document: Document) -> Entry | WriteResult:
    if isinstance(operation, Get):
        return decode_entry(bucket, key_text(operation.key), document)
    return decode_write(bucket, key_text(operation.key), document)


def replayed_result(operation: Operation, revision: str) -> Document:
    """Return what follows from the operation's transaction having committed with a revision."""
    if isinstance(operation, Delete):
        return {"context": NO_CONTEXT}
    if isinstance(operation, Check) and operation.context == EXISTS:
        return {"context": ""}  # the revision is unknown
    if is_write(operation):
        return {"context": revision}
    return {"context": "" if operation.context is UNSET else operation.context}


class Txn:
    """Holds what Client.transact has read, and buffers writes.

    Any key can be written, but only once, and cannot be read afterwards.
    """

    def __init__(self, reads: list[Entry], encoder: ValueEncoder) -> None:
        self._encoder = encoder
        self._reads = {(read.bucket, read.key): for_rewrite(read) for read in reads}
        # The keys that were read come first.
        self._operations: dict[tuple[str, str], Operation] = {
            name: Check(read.key, read.context) for name, read in self._reads.items()
        }
        self._ended = False

    def get(self, bucket: str, key: Key) -> Entry:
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
        """Buffer a write of the value as it is now. Like Client.put, it replaces the expiry."""
        data, content_type = self._encoder.encode(value, content_type)
        self._write(bucket, Put(key, data, ttl=ttl, content_type=content_type))

    def patch(
        self, bucket: str, key: Key, patch: dict[str, Any] | bytes, *, ttl: Duration | None = None
    ) -> None:
        """Buffer a change to fields of a JSON object."""
        self._write(bucket, Patch(key, self._encoder.encode_patch(patch), ttl=ttl))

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
        self._operations[name] = replace(operation, context=earlier.context if earlier else UNSET)
