"""The encoding of requests and responses in the HTTP API."""

import base64
import json
import math
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, fields
from datetime import datetime, timedelta
from functools import partial
from typing import Any
from urllib.parse import quote

from ._errors import InvalidArgumentError
from ._model import UNSET, Duration, Entry, Key, Receipt, Unset, Version, WriteResult, is_json
from ._numbers import VALUE_DECODER, StoredFloat

Document = dict[str, Any]

_PLAIN_SEGMENT = re.compile(r"(?!\.\.?$)[A-Za-z0-9._~:@=,-]+")
_VALUE_FIELD = '"value":'
_VALUE_FIELD_LENGTH = len(_VALUE_FIELD)
_SPACE = re.compile(r"\s*")
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[\[\]{}]|[\w.+-]+')
_NESTING = {"[": 1, "{": 1, "]": -1, "}": -1}
_RECEIPT_FIELDS = {f.name for f in fields(Receipt)}
_TXN_RETRY_WINDOW = 300  # seconds; half the time for which nodes remember a transaction's key
# The core of raw_decode, which takes a fifth longer for a small value.
_scan: Callable[[str, int], tuple[Any, int]] = vars(VALUE_DECODER)["scan_once"]
_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))

encode_string = json.JSONEncoder().encode


@dataclass
class Request:
    """A request that any node can serve."""

    method: str
    path: str
    query: dict[str, Any]  # as for encode_query
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    read_only: bool = False
    streaming: bool = False
    long_poll: float = 0  # seconds for which the node may hold back its response
    omit_deadline: bool = False
    omit_timeout: bool = False  # for an endpoint without that parameter
    # Its body could overwrite newer writes after a wait, so after overload the caller starts again.
    is_update: bool = False
    # The positions of the operations that require a revision. A write of one key has position 0.
    requires_revision: tuple[int, ...] = ()
    # Set once an attempt may have been applied, or may still be.
    uncertain: bool = False
    key_issued: float | None = None  # when it got its idempotency key, by the wall clock

    @property
    def is_too_old_to_resend(self) -> bool:
        """Whether it is a transaction whose idempotency key the nodes may soon forget."""
        if self.path != "/v1/txn" or self.key_issued is None:
            return False
        # The monotonic clock stops while the machine is suspended.
        return time.time() - self.key_issued > _TXN_RETRY_WINDOW

    @property
    def has_idempotency_key(self) -> bool:
        return "Idempotency-Key" in self.headers

    @property
    def idempotent(self) -> bool:
        """Whether it does no harm if several nodes receive the request."""
        return self.read_only or self.has_idempotency_key


def is_revision(context: str | None) -> bool:
    """Report whether a context belongs to a linearizable bucket."""
    return context is not None and context.isdigit()


def seconds(name: str, duration: Duration) -> float:
    """Return the value of an option such as ttl."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if not hasattr(duration, "__float__"):
        raise InvalidArgumentError(
            f"{name} is {duration!r}: use a number of seconds or a timedelta, or leave it out"
        )
    return float(duration)


def encode_duration(duration: float) -> str:
    return f"{duration:.3f}".rstrip("0").rstrip(".") + "s"


def encode_ttl(ttl: Duration | None) -> str | None:
    if ttl is None:
        return None
    duration = seconds("ttl", ttl)
    # To the API, 0 means no expiry. Here it is more likely the rest of a time that has run out.
    if not duration >= 1:
        raise InvalidArgumentError(f"ttl is {ttl}: use at least 1 s, or math.inf for no expiry")
    return "0" if duration == math.inf else encode_duration(duration)


def encode_fields(paths: Sequence[str] | None) -> str | None:
    if paths is None:
        return None
    if isinstance(paths, str):
        raise InvalidArgumentError("fields is one string: pass a list of paths")
    for path in paths:
        if "," in path:  # the node would take it for two paths
            raise InvalidArgumentError(
                f'the path {path!r} has a comma: list each path alone, or write ."a\\u002cb"'
            )
    return ",".join(paths)


def condition(name: str, value: str | Unset) -> str | None:
    """Return the value of an option such as if_match, or None if it was left out."""
    if value is UNSET:
        return None
    if not isinstance(value, str):
        raise InvalidArgumentError(f"{name} is {value!r}: give it a context, or leave it out")
    return value


def key_bytes(key: Key) -> bytes:
    if isinstance(key, bytes):
        return key
    if not isinstance(key, str):
        raise TypeError(f"a key must be str or bytes, not {type(key).__name__}")
    return key.encode("utf-8", "surrogateescape")


def key_text(key: Key) -> str:
    if type(key) is str and key.isascii():
        return key
    return key_bytes(key).decode("utf-8", "surrogateescape")


def encode_key(key: Key) -> str:
    """Return a key as JSON."""
    if type(key) is str and key.isascii():
        return encode_string(key)
    try:
        return encode_string(key_bytes(key).decode())
    except UnicodeDecodeError:
        return '{"base64":"%s"}' % base64.b64encode(key_bytes(key)).decode()


def decode_key(key: str | Document) -> str:
    return key if isinstance(key, str) else key_text(base64.b64decode(key["base64"]))


def bucket_path(bucket: str, endpoint: str = "kv") -> str:
    if not isinstance(bucket, str) or not _PLAIN_SEGMENT.fullmatch(bucket):
        raise InvalidArgumentError(
            f"{bucket!r} is not a valid bucket name: use A-Z a-z 0-9 . _ -, but not . or .. alone"
        )
    # Formatting the member of a (str, Enum) class would give its name instead of its value.
    return "/".join(("/v1", endpoint, bucket))


def key_request(method: str, bucket: str, key: Key, **query: object) -> Request:
    """Return a request for one key."""
    key = key_text(key)
    if not key:
        raise InvalidArgumentError("the key is empty")
    path = bucket_path(bucket) + "/"
    if all(map(_PLAIN_SEGMENT.fullmatch, key.split("/"))):
        path += key
    else:
        query["key"] = key  # in the path, a proxy could turn it into another key
    return Request(method, path, query, read_only=method == "GET")


def set_header(request: Request, name: str, value: str | None) -> None:
    """Set a header, unless the value is None."""
    if value is None:
        return
    if not (value.strip('" ') and value.isascii() and value.isprintable()):
        raise InvalidArgumentError(
            f"{name} is {value!r}: it must be printable ASCII, and not empty"
        )
    request.headers[name] = value.strip()


def encode_query(query: dict[str, Any]) -> str:
    """Encode parameters. None omits one, and a tuple repeats it."""
    parts = []
    for name, values in query.items():
        if values is None:
            continue
        for value in values if isinstance(values, tuple) else (values,):
            if isinstance(value, StoredFloat):  # an index compares all digits
                value = value.text
            data = key_bytes(value) if isinstance(value, (str, bytes)) else encode_json(value)
            parts.append(f"{name}={quote(data, safe='')}")
    return "&".join(parts)


def encode_json(value: object) -> bytes:
    """Encode a part of a request. The application's values go through a ValueEncoder instead."""
    return _ENCODER.encode(value).encode("utf-8", "backslashreplace")


def parse(body: bytes) -> Document:
    """Parse a response, in which each field "value" becomes a pair: its bytes, and decoded.

    The values are cut out first, because encoding them again would change their white space and
    numbers. Within a string, _VALUE_FIELD can match only after a backslash.
    """
    text = body.decode()
    envelope = []
    values: list[tuple[bytes, Any]] = []
    end = 0  # of the last value
    searched = 0
    while (found := text.find(_VALUE_FIELD, searched)) >= 0:
        start = found + _VALUE_FIELD_LENGTH
        searched = start
        if text[found - 1] == "\\":
            continue
        envelope.append(text[end:start])
        try:
            decoded, end = _scan(text, start)
            if text[end] != ",":
                end = _skip_space(text, end)
        except (StopIteration, IndexError, RecursionError, ValueError):
            decoded, end = _scan_unusual(text, start)
        values.append((text[start:end].encode(), decoded))
        searched = end
    if values:
        # Nodes never send NaN, so it can mark where the pairs belong.
        envelope.append(text[end:])
        decoder = json.JSONDecoder(parse_constant=partial(next, iter(values)))
        document = decoder.decode("NaN".join(envelope))
    else:
        document = VALUE_DECODER.decode(text)
    if not isinstance(document, dict):
        raise ValueError("the response is not a JSON object")
    return document


def _skip_space(text: str, position: int) -> int:
    space = _SPACE.match(text, position)
    return space.end() if space else position


def _scan_unusual(text: str, start: int) -> tuple[Any, int]:
    """Return a value (None if Python cannot decode it) and its end, with white space around it."""
    try:
        decoded, end = VALUE_DECODER.raw_decode(text, _skip_space(text, start))
        return decoded, _skip_space(text, end)
    except (RecursionError, ValueError):
        # Nodes accept deeper nesting and longer numbers than Python does. One such value must not
        # make a whole listing unreadable.
        depth = 0
        for token in _TOKEN.finditer(text, start):
            depth += _NESTING.get(token[0], 0)
            if depth == 0:
                return None, _skip_space(text, token.end())
        raise ValueError("a value is incomplete") from None


def decode_entry(bucket: str, key: str, document: Document) -> Entry:
    """Return the state of a key, which must be a result of key_text or decode_key."""
    receipt = _decode_receipt(document["receipt"]) if "receipt" in document else None
    return Entry(bucket, key, document.get("context", ""), _decode_versions(document), receipt)


def decode_listed(bucket: str, documents: list[Document]) -> list[Entry]:
    """Return the entries of a page. Further calls for each would be a tenth of its cost."""
    return [
        Entry(
            bucket,
            key if type(key := found["key"]) is str else decode_key(key),
            found.get("context", ""),
            _decode_versions(found),
        )
        for found in documents
    ]


def decode_write(bucket: str, key: str, document: Document) -> WriteResult:
    return WriteResult(
        bucket,
        key,
        document.get("context", ""),
        _decode_versions(document),
        _decode_receipt(document["receipt"]) if "receipt" in document else None,
        datetime.fromisoformat(document["expires"]) if document.get("expires") else None,
        document.get("replayed", False),
    )


def _decode_receipt(document: Document) -> Receipt:
    try:
        return Receipt(**document)
    except TypeError:  # a newer node has added a field
        return Receipt(**{name: document[name] for name in document.keys() & _RECEIPT_FIELDS})


def _decode_versions(document: Document) -> list[Version]:
    versions = []
    for found in document.get("values", ()):
        content_type = found["content_type"]
        if "base64" in found:
            data = base64.b64decode(found["base64"])
            decoded = None
        else:
            data, decoded = found["value"]
            if content_type != "application/json" and not is_json(content_type):
                data = decoded.encode()
        modified = found.get("modified")
        expires = found.get("expires")
        version = Version(
            data,
            content_type,
            found.get("version", ""),
            modified and datetime.fromisoformat(modified),
            expires and datetime.fromisoformat(expires),
            expires,
        )
        if decoded is not None:
            version.value = decoded
        versions.append(version)
    return versions
