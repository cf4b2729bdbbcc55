"""Sends a request to one node after another, by the rules in docs/design/clients.md.

A deadline is a value of time.monotonic, and durations are in seconds.
"""

import asyncio
import math
import os
import random
import time
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import lru_cache

from ._errors import (
    NotAppliedError,
    OutcomeUnknownError,
    RondoError,
    from_problem,
    is_deadline_refusal,
    is_overload_refusal,
    not_sent,
)
from ._http import ConnectError, Connection, Response, Timeouts
from ._limiter import DEFAULT_TIMEOUT, Call, Slot
from ._nodes import Node, Rotation
from ._pool import Pool
from ._runtime import Runtime
from ._tls import Trust
from ._watchdog import SILENCE_LIMIT
from ._wire import Document, Request, encode_duration, encode_query, parse

MAX_TRIES = 10
USUAL_NODE_TIMEOUT = 5.0  # the default of a node that is not configured otherwise
DEADLINE_MARGIN = 2.0  # is added to a write's deadline, and exceeds the error of Node.clock_offset
NETWORK_ERRORS = (OSError, ValueError)  # the second is for a response that cannot be decoded

_MAX_ANSWER_TIME = 2.0  # is set aside for the node's answer after its own timeout
_MAX_TIME_LIMIT = 365 * 86400.0  # keeps the deadline of a write a valid date
_MAX_PATIENCE = 2.0
_MIN_PROBE_TIME = 1.0
_CONNECT_TIMEOUT = 3.0
_STREAM_IDLE_TIMEOUT = 22.0  # a healthy node sends a heartbeat every ten seconds
_MIN_RECONNECT_INTERVAL = 1.0
_MIN_OVERLOAD_DELAY = 1.0  # takes the place of a missing Retry-After, as in the results of a batch

_TLS_ADVICE = {
    "CERTIFICATE_VERIFY_FAILED": 'check the host name, and pass the output of "rondo ca" as ca_file',
    "WRONG_VERSION_NUMBER": "use http://, or start the node with --secret-file or --http-cert",
}


@dataclass
class Reply:
    """A successful response."""

    node: Node
    document: Document
    connection: Connection  # only for a streaming request, whose caller must read and close it

    async def documents(self, call: Call | None = None) -> AsyncGenerator[Document, None]:
        """Yield the lines of a stream, without an incomplete last one."""
        pending: list[bytes] = []
        times = Timeouts(0, _STREAM_IDLE_TIMEOUT)
        while True:
            times.deadline = call.deadline if call else math.inf  # progress extends it
            part = await self.connection.read(times)
            if not part:
                return
            pending.append(part)
            if b"\n" not in part:
                continue
            lines = b"".join(pending).split(b"\n")
            pending = [lines.pop()]
            for line in lines:
                if line and not line.isspace():
                    yield parse(line)


class Cluster:
    """The nodes of a client and of its sessions. It is safe for concurrent use."""

    def __init__(
        self,
        runtime: Runtime,
        urls: list[str],
        trust: Trust,
        headers: dict[str, str],
        timeout: float | None,
        max_in_flight: int,
    ) -> None:
        self.runtime = runtime
        self.time_limit = min(timeout or DEFAULT_TIMEOUT, _MAX_TIME_LIMIT)
        self.nodes = [Node(url) for url in urls]
        self.rotation = Rotation(self.nodes)
        self._trust = trust
        self._headers = headers
        self._has_default_limit = timeout is None
        self._max_in_flight = max_in_flight
        self._has_one_address = len(set(urls)) == 1
        self._next_reconnect = -math.inf
        self._pid = os.getpid()
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop | None], Pool] = {}

    def pool(self) -> Pool:
        """Return the pool of this process and event loop."""
        pid = os.getpid()
        owner = (pid, self.runtime.loop())
        if pool := self._pools.get(owner):
            return pool
        if pid != self._pid:
            self._pid = pid
            self.rotation.restart()
        for other_pid, loop in self._pools.copy():
            # After a fork, the sockets belong to the parent, and must not even be shut down.
            if other_pid != pid or (loop and loop.is_closed()):
                self._pools.pop((other_pid, loop), None)
        return self._pools.setdefault(owner, Pool(self.runtime, self._max_in_flight))

    def new_call(self) -> Call:
        return Call(time.monotonic() + self.time_limit, self._has_default_limit)

    async def back_off(
        self, tries: int, error: RondoError | None, deadline: float = math.inf
    ) -> bool:
        """Wait before the next try. Return False at once if that would be after the deadline."""
        if error and error.code == "overloaded":
            retry = Call(deadline, last_round=error._round_time)
            return await self.wait_after_overload(retry, error.retry_after)
        return await self.wait_briefly(tries, error, deadline)

    async def wait_briefly(self, tries: int, error: RondoError | None, deadline: float) -> bool:
        """Back off without the longer wait after overload, which a lease cannot afford."""
        limit = min(0.025 * 2 ** min(tries, MAX_TRIES), 1.0)
        delay = max(random.uniform(limit / 2, limit), error.retry_after if error else 0)
        if time.monotonic() + delay >= deadline:
            return False
        await self.runtime.sleep(delay)
        return True

    async def wait_after_overload(self, call: Call, retry_after: float = 0) -> bool:
        """Wait with jitter, so that calls that were refused together do not return together.

        Return False at once if too little time would be left: an attempt that is cut short would
        turn a certain refusal into an unknown outcome.
        """
        shortest = max(retry_after, _MIN_OVERLOAD_DELAY)
        longest = min(2 * shortest, call.deadline - call.reserve() - time.monotonic())
        if longest < shortest:
            return False
        await self.runtime.sleep(random.uniform(shortest, longest))
        return True

    async def wait_out_overload(self, slot: Slot, refusal: RondoError, deadline: float) -> bool:
        """Lend the slot to other calls during the wait, and report whether it is back in time.

        The request queues like a new call, so that it starves none, but keeps its deadline.
        """
        slot.release(was_served=False)
        retry = Call(deadline, last_round=refusal._round_time)
        if not await self.wait_after_overload(retry, refusal.retry_after):
            return False
        queued = time.monotonic()
        if await slot.reacquire(retry):
            return True
        refusal._round_time += time.monotonic() - queued  # so that an outer loop gives up too
        return False

    async def send(self, request: Request, call: Call) -> Reply:
        """Wait for a slot, and send a request."""
        with await self.pool().requests.acquire(call, len(request.body or b"")) as slot:
            return await self.send_until_admitted(request, call, slot)

    async def send_until_admitted(self, request: Request, call: Call, slot: Slot) -> Reply:
        """Repeat a round through the nodes while they refuse it as overloaded."""
        while True:
            began = time.monotonic()
            try:
                return await self.send_round(request, call.deadline, slot)
            except RondoError as error:
                if not is_overload_refusal(error):
                    raise
                error._round_time = time.monotonic() - began
                if request.is_update:
                    raise
                if not await self.wait_out_overload(slot, error, call.deadline):
                    raise
            call.started = time.monotonic()  # the wait is not part of the next round

    async def send_round(self, request: Request, deadline: float, slot: Slot | None = None) -> Reply:
        """Make one round through the nodes. The caller has a slot, or needs none."""
        try:
            return await self._fail_over(request, deadline, slot)
        except RondoError as error:
            if request.omit_deadline or request.is_too_old_to_resend:
                raise
            if not is_deadline_refusal(error):
                raise
        # A corrected deadline might fail again, because the nodes behind one address can disagree.
        request.omit_deadline = True
        try:
            return await self._fail_over(request, deadline, slot)
        finally:
            request.omit_deadline = False

    async def _fail_over(self, request: Request, deadline: float, slot: Slot | None) -> Reply:
        pool = self.pool()
        pool.watchdog.check()
        queue = self.rotation.order()
        limit = deadline - time.monotonic()
        patience = min(_MAX_PATIENCE, limit / 3) + request.long_poll

        failures: list[RondoError] = []
        refusal: RondoError | None = None  # the error response to report
        abandoned: Node | None = None
        while queue and (left := deadline - time.monotonic()) > 0:
            node = queue.pop(0)
            # Nodes refuse writes during a change of leader. Another round is then better than
            # giving the remaining time to a silent node.
            prefers_new_round = request.has_idempotency_key and refusal is not None
            # A request may be slow on every node, so one attempt gets at least half of the time.
            is_impatient = prefers_new_round or (bool(queue) and left - patience > limit / 2)
            wait = min(patience, left) if is_impatient and request.idempotent else left
            connect = min(patience if queue else _CONNECT_TIMEOUT, left)
            if len(self.nodes) == 1:
                connect = left  # in a burst, a busy process needs long for its TLS handshakes
            times = Timeouts(connect, wait, deadline)
            try:
                return await self._attempt(pool, node, request, times, slot)
            except RondoError as error:
                failure = error

            failures.append(failure)
            if not is_callers_timeout(failure, node, deadline):
                self._record_failure(node, failure)
            # An overloaded node can serve the request later, even if the others cannot.
            if failure.status and not is_overload_refusal(refusal):
                refusal = failure
            if not _can_fail_over(request, failure) or request.is_too_old_to_resend:
                raise _overall_error(request, failure, failures)
            if isinstance(failure.__cause__, TimeoutError) and failure.code == "no_answer":
                abandoned = abandoned or node
            if abandoned and len(failures) == len(self.nodes):
                if not (request.has_idempotency_key and refusal):
                    queue.append(abandoned)  # it may only be slow, and no other node is left

        if not failures:
            raise not_sent()
        raise _overall_error(request, refusal or failures[0], failures)

    async def _attempt(
        self, pool: Pool, node: Node, request: Request, times: Timeouts, slot: Slot | None
    ) -> Reply:
        target = self._target(node, request, times.deadline)
        headers = self._headers | request.headers
        generation = pool.generation
        connection = pool.take(node, self._trust.context)
        sent = time.time()
        began = time.monotonic()
        is_late = False

        def on_silence() -> None:
            nonlocal is_late
            is_late = True
            self._leave_unresponsive(node)
            if slot:
                pool.requests.write_off(slot)  # only now, so that the next call starts elsewhere

        pool.watchdog.start(on_silence, request.long_poll)
        try:
            response = await connection.send(request.method, target, headers, request.body, times)
            if request.streaming and response.is_success:
                return Reply(node, {}, connection)
            body = await connection.read_all(times, lambda: pool.watchdog.start(on_silence))
            document = parse(body) if response.is_success else {}
        except BaseException as error:
            pool.watchdog.stop(on_silence)  # it may set is_late
            connection.close()
            has_failed = isinstance(error, NETWORK_ERRORS)
            if has_failed and not isinstance(error, TimeoutError):
                self._leave_unresponsive(node)
            elif not is_late:
                self._probe(pool, node, time.monotonic() - began)
            if has_failed:
                raise network_error(node, request, error) from error
            request.uncertain = not request.read_only  # the caller was cancelled
            raise
        finally:
            pool.watchdog.stop(on_silence)
        pool.give_back(connection, generation)

        if date := _parse_date(response.header(b"date")):
            node.observe_clock(date, sent)
        if not is_late:
            node.silent_until = 0
        if response.header(b"connection") == "close":  # the node is draining
            self.rotation.demote(node)
        if not response.is_success:
            raise _response_error(node, request, response, body)
        return Reply(node, document, connection)

    def _probe(self, pool: Pool, node: Node, waited: float) -> None:
        """Find out in the background whether the node of an abandoned attempt is silent.

        Otherwise, callers that never wait for SILENCE_LIMIT would stay at a frozen node.
        """
        limit = max(SILENCE_LIMIT - waited, _MIN_PROBE_TIME)

        async def probe() -> None:
            times = Timeouts(limit, limit, time.monotonic() + limit)
            connection = pool.take(node, self._trust.context)
            try:
                await connection.send("GET", "/livez", self._headers, None, times)
            except NETWORK_ERRORS as error:
                if isinstance(error, TimeoutError):  # the next request finds others without delay
                    self._leave_unresponsive(node)
            finally:
                pool.probed.discard(node)
                connection.close()

        if node not in pool.probed:
            pool.probed.add(node)
            try:
                pool.clean_up(probe)
            except RuntimeError:  # there is no thread for it; the next abandoned attempt asks again
                pool.probed.discard(node)

    def _target(self, node: Node, request: Request, deadline: float) -> str:
        """Return the path and the query of one attempt."""
        query = dict(request.query)
        timeout = self._node_timeout(deadline - time.monotonic() - request.long_poll)
        if timeout and not (request.streaming or request.omit_timeout):
            query["timeout"] = encode_duration(timeout)
        if request.long_poll:
            query["wait"] = encode_duration(request.long_poll)
        if not request.read_only and not request.omit_deadline:
            # A write that has waited in a proxy or a paused node must not replace a newer value.
            left = deadline - time.monotonic() + DEADLINE_MARGIN
            latest = datetime.fromtimestamp(time.time() + node.clock_offset + left, UTC)
            query["deadline"] = latest.isoformat(timespec="milliseconds").replace("+00:00", "Z")
        return f"{request.path}?{encode_query(query)}".removesuffix("?")

    def _node_timeout(self, left: float) -> float | None:
        """Return a timeout that lets the node report an outcome in time, or None for its own."""
        timeout = left - min(left / 5, _MAX_ANSWER_TIME)
        if self._has_default_limit and timeout >= USUAL_NODE_TIMEOUT:
            return None
        return min(max(timeout, 0.001), 60)

    def _record_failure(self, node: Node, error: RondoError) -> None:
        # A partitioned node has not heard of new passwords and grants.
        if error.status >= 500 or error.status in (401, 403):
            self.rotation.demote(node)
        if error.code in ("quorum_unavailable", "quorum_timeout"):
            self._reconnect()

    def _leave_unresponsive(self, node: Node) -> None:
        self.rotation.demote_unresponsive(node)
        self._reconnect()

    def _reconnect(self) -> None:
        """Let a load balancer choose another node, which it may do only for a new connection."""
        if self._has_one_address and time.monotonic() >= self._next_reconnect:
            self._next_reconnect = time.monotonic() + _MIN_RECONNECT_INTERVAL
            self.pool().disconnect()


def is_callers_timeout(error: RondoError, node: Node, deadline: float) -> bool:
    """Report whether an error that has just arrived says only that the caller's time is over.

    A node that has had enough time was silent first.
    """
    is_timeout = error.status == 504 or error.code == "contention"
    return is_timeout and deadline - time.monotonic() <= _MAX_ANSWER_TIME and node.excuses_timeout()


def _can_fail_over(request: Request, error: RondoError) -> bool:
    """Report whether another node may try the request without applying it twice."""
    if 0 < error.status < 500:
        return False
    return request.idempotent or isinstance(error, NotAppliedError)


def _overall_error(
    request: Request, reported: RondoError, failures: list[RondoError]
) -> RondoError:
    """Return the error of a whole round."""
    for other in failures:
        if other is not reported:
            reported.add_note(f"another attempt: {other}")
    if any(isinstance(failure, OutcomeUnknownError) for failure in failures):
        request.uncertain = True
        return as_uncertain(request, reported)
    return reported


def as_uncertain(request: Request, error: RondoError) -> RondoError:
    """Return the error of a whole write, given that one of its attempts may still be applied."""
    if isinstance(error, OutcomeUnknownError):
        return error
    for failed in error.problem.get("failed") or [{"index": 0, "code": error.code}]:
        if failed["code"] == "precondition_failed" and failed["index"] in request.requires_revision:
            return error  # a superseded revision never returns, so the other attempt fails too
    unknown = OutcomeUnknownError(error.detail)
    vars(unknown).update(vars(error))
    unknown.problem = error.problem | {"outcome": "unknown"}
    unknown.__cause__ = error.__cause__
    if error.code in ("unreachable", "not_sent"):
        unknown.code = "no_answer"
    return unknown


def network_error(node: Node, request: Request, cause: BaseException) -> RondoError:
    """Return the error for an attempt without a complete response."""
    reason = str(cause) or type(cause).__name__
    advice = "".join(f": {text}" for name, text in _TLS_ADVICE.items() if name in reason)
    error: RondoError
    if isinstance(cause, ConnectError):
        error = NotAppliedError(f"connect to {node.url}: {reason}{advice}", {"code": "unreachable"})
    else:
        kind = NotAppliedError if request.read_only else OutcomeUnknownError
        error = kind(f"no response from {node.url}: {reason}", {"code": "no_answer"})
    error.temporary = not advice
    return error


def _response_error(node: Node, request: Request, response: Response, body: bytes) -> RondoError:
    problem: Document = {"detail": f"{response.reason.decode('latin-1')} from {node.url}"}
    try:
        problem |= parse(body)
    except ValueError:
        # The HTML page of a proxy adds nothing to the status.
        if body and not response.header(b"content-type").startswith("text/html"):
            problem["detail"] += ": " + body[:300].decode(errors="replace").strip()
    problem["status"] = response.status
    error = from_problem(problem, read_only=request.read_only)
    error._date = _parse_date(response.header(b"date"))
    retry_after = response.header(b"retry-after")
    if retry_after.isdecimal():
        error.retry_after = min(int(retry_after), 3600)
    return error


@lru_cache(maxsize=8)
def _parse_date(header: str) -> float | None:
    try:
        return parsedate_to_datetime(header).timestamp()
    except ValueError:
        return None
