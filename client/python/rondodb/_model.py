"""The types of arguments and results."""

import enum
import re
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any, Final, Literal, TypeAlias

from ._errors import SiblingsError
from ._numbers import decode_keeping_spellings, decode_keeping_values

Key: TypeAlias = str | bytes
"""Any bytes. Results have a str, with surrogate escapes for bytes that are not UTF-8."""

Level: TypeAlias = int | Literal["one", "local", "quorum", "each", "all"]
"""A consistency level, or a number of replicas."""

Duration: TypeAlias = float | timedelta
"""A number stands for seconds."""

Where: TypeAlias = dict[str, Any]
"""A filter on the values of a listing, such as {"price": {"$lt": 10}}."""

NO_CONTEXT: Final = "none"
"""The context of a key that was never written. As a condition, the key must not exist."""

EXISTS: Final = "exists"
"""The condition that a key has any value, for if_match or the context of an operation."""

_TEXT_TYPE = re.compile(r"text/.*|application/(xml|yaml|javascript)|.*\+xml")
_CHARSET = re.compile(r';\s*charset="?([^";\s]*)')


class Unset(enum.Enum):
    """The default of a condition. None is refused: an unset variable must not remove one."""

    UNSET = enum.auto()


UNSET: Final = Unset.UNSET


def is_json(content_type: str) -> bool:
    media_type = content_type.partition(";")[0].strip().lower()
    return media_type == "application/json" or media_type.endswith("+json")


def is_text(content_type: str) -> bool:
    """Report whether a content type stands for text in UTF-8, by the same rules as the nodes."""
    content_type = content_type.lower()
    charset = _CHARSET.search(content_type)
    if charset and charset[1] not in ("utf-8", "utf8", "us-ascii", "ascii"):
        return False
    return bool(_TEXT_TYPE.fullmatch(content_type.partition(";")[0].strip()))


@dataclass
class Version:
    """One version of a key. `data` has exactly the bytes that were written."""

    data: bytes
    content_type: str
    version: str
    modified: datetime | None
    expires: datetime | None
    _exact_expires: str | None = field(default=None, repr=False)  # a datetime lacks nanoseconds
    _keeps_spellings: bool = field(default=False, repr=False, compare=False)

    @cached_property
    def value(self) -> Any:
        """Decoded JSON, a str for text, or else bytes."""
        if is_json(self.content_type):
            decode = decode_keeping_spellings if self._keeps_spellings else decode_keeping_values
            return decode(self.data)
        if is_text(self.content_type):
            with suppress(UnicodeDecodeError):  # nodes do not check that text is valid
                return self.data.decode()
        return self.data


@dataclass
class Receipt:
    """How many replicas took part in a request. `replicas` needs the option full_receipt."""

    n: int = 0
    required: int = 0
    acked: int = 0
    durable: int = 0
    replied: int = 0
    agreed: bool = False
    repaired: int = 0
    lost: bool = False
    fallbacks: int = 0
    ring: int = 0
    coordinator: str = ""
    region: str = ""
    replicas: list[dict[str, Any]] = field(default_factory=list)


@dataclass
class _KeyState:
    bucket: str
    key: str
    context: str
    versions: list[Version] = field(default_factory=list)
    receipt: Receipt | None = None

    @property
    def values(self) -> list[Any]:
        """The decoded values of all siblings, newest first."""
        return [version.value for version in self.versions]

    @property
    def value(self) -> Any:
        """The only value, or None if there is none. Raises SiblingsError if there are several."""
        versions = self.versions
        if len(versions) > 1:
            raise SiblingsError(f"key {self.key!r} has siblings: use .values, and merge them")
        return versions[0].value if versions else None


@dataclass
class Entry(_KeyState):
    """The state of a key. It is false if the key does not exist.

    Attributes:
        context: Pass it to a write to replace exactly these versions.
        versions: The siblings, newest first.
        receipt: None in listings, watches and transactions.
    """

    @property
    def exists(self) -> bool:
        """Whether there is any version."""
        return bool(self.versions)

    def __bool__(self) -> bool:
        return self.exists


def for_rewrite(entry: Entry) -> Entry:
    """Return a copy whose numbers are all written back as they were stored."""
    return replace(entry, versions=[replace(v, _keeps_spellings=True) for v in entry.versions])


@dataclass
class WriteResult(_KeyState):
    """The result of a write, or of a check in a transaction.

    Attributes:
        context: Pass it to a write to replace exactly this one.
        versions: The resulting siblings, but only with return_value.
        receipt: None in transactions.
        expires: For a write with a TTL, when its value expires.
        replayed: Whether an earlier attempt of the same call had applied the write.
    """

    expires: datetime | None = None
    replayed: bool = False


@dataclass(kw_only=True)
class PastVersion(_KeyState):
    """A key as one write or delete has left it. It has no context.

    Attributes:
        versions: The written value, followed by any siblings.
        expired: Whether the written value has expired since, and so is missing.
    """

    modified: datetime
    deleted: bool
    expired: bool
    _exact_modified: str = field(repr=False)


Moment: TypeAlias = datetime | str | PastVersion
"""A datetime with a time zone, a time in RFC 3339, or the exact time of a version in a history."""


@dataclass
class Page:
    """A part of a listing. It can be short or empty without being the last.

    Attributes:
        cursor: Pass it to the same call to get the next page. The last page has None.
        examined: How many keys were compared with the filter, if there is one.
    """

    entries: list[Entry]
    cursor: str | None
    examined: int = 0


@dataclass
class ChangePage:
    """Changes to apply in order, and the token to save with them. `more` is false if caught up."""

    changes: list[Entry]
    token: str
    more: bool


@dataclass
class TxnResult:
    """A committed transaction, with one result per operation. Only writes give it a revision."""

    results: list[Entry | WriteResult]
    revision: str | None
    replayed: bool
