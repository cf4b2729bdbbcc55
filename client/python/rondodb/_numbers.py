"""Stored numbers that a float would change, and how they are written back with their digits."""

import json
import re
import secrets
from typing import Any

# The module json cannot write a given text as a number. So that becomes a string with this prefix,
# which no value can contain, and loses its quotes afterwards.
_MARK = secrets.token_hex(16)
_MARKED = re.compile(f'"{_MARK}([^"]*)"')
_EXACT_DIGITS = 15  # a float keeps that many
_FLOAT_TEXT = re.compile(r"[eE].*|[-.]")


class StoredFloat(float):
    """The float nearest to a stored number. It is written back as it was stored."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text

    def __reduce__(self) -> tuple[Any, ...]:
        return StoredFloat, (self.text,)


def _keep_spelling(text: str) -> float:
    number = float(text)
    return number if repr(number) == text else StoredFloat(text)


def _keep_value(text: str) -> float:
    number = float(text)
    if len(text) <= _EXACT_DIGITS and 1e-300 < abs(number) < 1e300:
        return number
    written = repr(number)
    if written == text or _significant_digits(written) == _significant_digits(text):
        return number
    return StoredFloat(text)


def _significant_digits(text: str) -> str:
    return _FLOAT_TEXT.sub("", text).strip("0")


VALUE_DECODER = json.JSONDecoder(parse_float=_keep_value)


def decode_keeping_values(data: bytes) -> Any:
    """Decode JSON, with a StoredFloat for each number that a float would round."""
    return json.loads(data, parse_float=_keep_value)


def decode_keeping_spellings(data: bytes) -> Any:
    """Decode JSON, with a StoredFloat also for a number such as 1.10."""
    return json.loads(data, parse_float=_keep_spelling)


def mark(value: Any) -> Any:
    """Return a copy to encode in place of a value. Its JSON must pass through unmark."""
    if isinstance(value, StoredFloat):
        return _MARK + value.text
    if isinstance(value, dict):
        return {name: mark(element) for name, element in value.items()}
    if isinstance(value, (list, tuple)):
        return [mark(element) for element in value]
    return value


def unmark(text: str) -> str:
    return _MARKED.sub(r"\1", text) if _MARK in text else text
