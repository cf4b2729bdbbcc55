"""The encoding of the application's values, which must come back as they were stored."""

import json
import re
from collections.abc import Callable
from typing import Any, NoReturn

from ._errors import InvalidArgumentError
from ._model import is_json, is_text
from ._numbers import StoredFloat, mark, unmark

_SCALARS = frozenset({str, int, float, bool, type(None)})
_SURROGATE_PAIR = re.compile("[\ud800-\udbff][\udc00-\udfff]")
# curl and fetch send these by default, so nodes do not store them.
_IGNORED_TYPES = re.compile(r"text/plain;charset=UTF-8|(?i:application/x-www-form-urlencoded.*)")


class ValueEncoder:
    """Turns values into bytes. It is safe for concurrent use."""

    def __init__(self, json_default: Callable[[Any], object] | None) -> None:
        default = json_default or _refuse_type
        self._json = json.JSONEncoder(
            ensure_ascii=False,
            allow_nan=False,
            separators=(",", ":"),
            default=lambda value: mark(default(value)),
        )

    def encode(self, value: object, content_type: str | None) -> tuple[bytes, str]:
        """Return the bytes to store and their content type, which the node must never guess."""
        if content_type is not None and _IGNORED_TYPES.fullmatch(content_type.strip()):
            raise InvalidArgumentError(
                f'nodes do not store the content type {content_type!r}: use "text/plain"'
            )
        if type(value) is bytes:
            return value, "application/octet-stream" if content_type is None else content_type
        if content_type is None:
            return self._encode_json(value), "application/json"
        if is_json(content_type):
            return self._encode_json(value), content_type
        if type(value) is str and is_text(content_type):
            return _encode_text(value), content_type
        wanted = "str or bytes" if is_text(content_type) else "bytes"
        raise InvalidArgumentError(
            f"a value of the type {content_type!r} must be {wanted}: convert it, or set content_type"
        )

    def encode_patch(self, patch: object) -> bytes:
        """Return a patch as JSON. Bytes are taken to be JSON already."""
        return self.encode(patch, "application/json")[0]

    def _encode_json(self, value: object) -> bytes:
        try:
            has_stored_float = _check_exact_types(value)
            text = unmark(self._json.encode(mark(value) if has_stored_float else value))
        except (TypeError, ValueError, RecursionError) as error:
            raise InvalidArgumentError(f"cannot write the value as JSON: {error}") from error
        if not text.isascii() and _SURROGATE_PAIR.search(text):
            raise InvalidArgumentError("two surrogates in a str would come back as one character")
        # An unpaired surrogate can occur only in a string, where its escape is valid JSON.
        return text.encode("utf-8", "backslashreplace")


def _encode_text(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise InvalidArgumentError("the text has a surrogate: store it as bytes") from error


def _check_exact_types(value: Any) -> bool:
    """Refuse what json would silently turn into another type. Report any StoredFloat."""
    kind = type(value)
    if kind in _SCALARS:
        return False
    has_stored_float = False
    if kind is list:
        for element in value:
            if type(element) not in _SCALARS:
                has_stored_float |= _check_exact_types(element)
        return has_stored_float
    if kind is dict:
        for name, element in value.items():
            if type(name) is not str:
                raise TypeError(f"the dict key {name!r} would come back as a str: convert it")
            if type(element) not in _SCALARS:
                has_stored_float |= _check_exact_types(element)
        return has_stored_float
    if kind is StoredFloat:
        return True
    for base in (dict, list, tuple, str, int, float):
        if isinstance(value, base):
            plain = "list" if base is tuple else base.__name__
            raise TypeError(f"{kind.__name__} would come back as {plain}: convert it first")
    return False


def _refuse_type(value: object) -> NoReturn:
    if isinstance(value, (bytes, bytearray, memoryview)):
        raise TypeError("binary data must be the whole value, and of the type bytes")
    raise TypeError(f"JSON has no {type(value).__name__}: convert it, or set json_default")
