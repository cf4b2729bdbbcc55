"""The types of arguments and results."""

import json
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from typing import Any, Final, Literal, TypeAlias

from ._errors import SiblingsError

Key: TypeAlias = str | bytes
"""Any bytes. Results have a str, with surrogate escapes for bytes that are not UTF-8."""

Level: TypeAlias = int | Literal["one", "local", "quorum", "each", "all"]
"""A consistency level, or a number of replicas."""

Duration: TypeAlias = float | timedelta
"""A number stands for seconds."""

NO_CONTEXT: Final = "none"
"""The context of a key that was never written. As a condition, the key must not exist."""

EXISTS: Final = "exists"
"""The condition that a key has any value, for if_match or the context of an operation."""


def is_json(content_type: str) -> bool:
    media_type = content_type.partition(";")[0].strip().lower()
    return media_type == "application/json" or media_type.endswith("+json")


@dataclass
class Version:
    """One version of a key. `data` has exactly the bytes that were written."""

    data: bytes
    content_type: str
    version: str
    modified: datetime | None
    expires: datetime | None

    @cached_property
    def value(self) -> Any:
        """Decoded JSON, a str for text, or else bytes."""
        return json.loads(self.data) if is_json(self.content_type) else self.data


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
class Object:
    """The state of a key, or the result of a write.

    Attributes:
        context: Pass it to a write to replace exactly these versions.
        versions: The siblings, newest first. A write has them only with return_value.
        receipt: None in listings, watches and transactions.
        expires: For a write with a TTL, when its value expires.
        replayed: Whether an earlier attempt of the same call had applied the write.
    """

    bucket: str
    key: str
    context: str
    versions: list[Version] = field(default_factory=list)
    receipt: Receipt | None = None
    expires: datetime | None = None
    replayed: bool = False

    @property
    def exists(self) -> bool:
        """Whether there is any version."""
        return bool(self.versions)

    @property
    def values(self) -> list[Any]:
        """The decoded values of all siblings, newest first."""
        return [version.value for version in self.versions]

    @property
    def value(self) -> Any:
        """The only value, or None if there is none. Raises SiblingsError if there are several."""
        if len(self.versions) > 1:
            raise SiblingsError(f"key {self.key!r} has siblings: use .values, and merge them")
        return self.versions[0].value if self.versions else None


@dataclass
class TxnResult:
    """A committed transaction, with one result per operation. Only writes give it a revision."""

    results: list[Object]
    revision: str | None
    replayed: bool
