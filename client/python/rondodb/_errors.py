"""Exceptions. The type of each says what has happened to a write."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._model import TxnResult, WriteResult

_TEMPORARY_STATUSES = (429, 500, 502, 503, 504, 507)


class RondoError(Exception):
    """The base class of this package's exceptions.

    Attributes:
        code: The API's error code, or one of the client's: "unreachable", "no_answer", "not_sent"
            or "incomplete". A proxy's error page has none.
        detail: What is wrong, and what to change.
        status: The HTTP status, or 0 without a response.
        problem: The node's whole error document.
        temporary: Whether the call may succeed later. That does not make it safe to repeat.
        retry_after: The Retry-After header in seconds, or 0.
    """

    code = ""

    def __init__(self, detail: str, problem: dict[str, Any] | None = None) -> None:
        super().__init__(detail)
        self.detail = detail
        self.problem = problem or {}
        self.code = self.problem.get("code", self.code)
        self.status: int = self.problem.get("status", 0)
        self.temporary = self.status in _TEMPORARY_STATUSES
        self.retry_after = 0.0
        self._date: float | None = None  # the Date header, as Unix time
        self._round_time = 0.0  # how long the round through the nodes took

    def __str__(self) -> str:
        return f"{self.detail} ({self.code or self.status})"


class NotAppliedError(RondoError):
    """The call has changed nothing and never will, so it is safe to repeat. Reads raise it too."""

    @property
    def failed(self) -> list[int]:
        """In a transaction, the positions of the operations that have failed."""
        return [operation["index"] for operation in self.problem.get("failed", ())]


class PreconditionFailedError(NotAppliedError):
    """The condition of a write was not met, typically because another client wrote first."""


class OutOfBoundsError(NotAppliedError):
    """The result of an "$add" would violate its "$min" or "$max"."""


class InvalidArgumentError(NotAppliedError, ValueError):
    """The client or a node has refused an argument."""

    code = "invalid_argument"


class LockHeldError(NotAppliedError):
    """Another client still held the lock at the end of the wait."""

    code = "lock_held"


class OutcomeUnknownError(RondoError):
    """The write may have been applied, or may still be. Repeating it could apply it twice."""


class ResultExpiredError(RondoError):
    """The write WAS applied, but the values that it should return were lost. Do not repeat it.

    Attributes:
        result: What the call would have returned, without values.
    """

    code = "result_expired"
    result: "WriteResult | TxnResult"


class LockLostError(RondoError):
    """Another client may have held the lock before this one released it."""

    code = "lock_lost"


class SiblingsError(RondoError):
    """The property value was used on a key that has several versions."""

    code = "has_siblings"


def from_problem(problem: dict[str, Any], *, read_only: bool) -> RondoError:
    """Convert an error document, which must have a status."""
    status = problem["status"]
    # An error without an outcome comes from a proxy, which cannot know it.
    may_have_run = status >= 500 or status == 408
    outcome = problem.get("outcome") or ("unknown" if may_have_run else "not_applied")
    detail = problem.get("detail", "")
    if outcome != "not_applied" and not read_only:
        return OutcomeUnknownError(detail, problem)
    if problem.get("code") == "precondition_failed":
        return PreconditionFailedError(detail, problem)
    if problem.get("code") == "out_of_bounds":
        return OutOfBoundsError(detail, problem)
    if problem.get("code") == "invalid_argument":
        return InvalidArgumentError(detail, problem)
    return NotAppliedError(detail, problem)


def result_expired(result: "WriteResult | TxnResult") -> ResultExpiredError:
    error = ResultExpiredError("the write was applied, but its resulting value is no longer known")
    error.result = result
    return error


def not_sent() -> NotAppliedError:
    error = NotAppliedError(
        "too little time was left to send the request: raise timeout, or make fewer calls at once",
        {"code": "not_sent"},
    )
    error.temporary = True
    return error


def is_deadline_refusal(error: object) -> bool:
    """Report whether a node found a write late. If the client still waits, a clock is wrong."""
    return isinstance(error, NotAppliedError) and error.code == "deadline_passed"


def is_overload_refusal(error: object) -> bool:
    """Report whether a read or a write was refused for lack of capacity, and had no effect."""
    return isinstance(error, NotAppliedError) and error.code == "overloaded"
