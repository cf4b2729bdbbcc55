"""Retries of writes to linearizable buckets, which idempotency keys make safe."""

import os
import secrets
import time
import uuid

from ._errors import RondoError
from ._failover import MAX_TRIES, USUAL_NODE_TIMEOUT, Cluster, as_uncertain
from ._limiter import Slot
from ._wire import Document, Request

_MAX_CLOCK_CORRECTIONS = 3
_DATE_ERROR = 0.5  # how far the middle of the second in a Date header can be from the node's clock
_TICKS_PER_MILLISECOND = 1 << 12  # the resolution of the time in a UUID
_MAX_LEAD = 100 * _TICKS_PER_MILLISECOND  # of a sender's UUIDs over the clock


class Sender:
    """A sequence of writes.

    A key remembers only the last write of each sender, so a sender has one write in flight at a
    time, and its UUIDs increase.
    """

    def __init__(self, pool: "SenderPool") -> None:
        self.issued = 0.0  # the monotonic time of the last key; its write was not applied before
        self._pool = pool
        self._name = ""
        self._pid = 0
        self._last_tick = 0

    async def send(self, request: Request, deadline: float, slot: Slot | None) -> Document:
        """Send a write until it gets a definite response, in at most MAX_TRIES rounds.

        Renewals and releases of locks pass no slot, and treat overload like any temporary error.
        """
        cluster = self._pool.cluster
        corrections = 0
        tries = 0
        while True:
            tries += 1
            if not request.uncertain:
                # Nodes forget old keys, so a key is kept only for as long as it is needed.
                request.headers["Idempotency-Key"] = self._next_key()
                request.key_issued = time.time()
            # A silent node must not use up the time for further rounds.
            now = time.monotonic()
            round_deadline = min(deadline, now + max((deadline - now) / 2, USUAL_NODE_TIMEOUT))
            try:
                return (await cluster.send_round(request, round_deadline, slot)).document
            except RondoError as failure:
                error = as_uncertain(request, failure) if request.uncertain else failure

            if is_key_rejected(error):
                self._pool.correct_clock(error._date)
                corrections += 1
                if request.uncertain or corrections > _MAX_CLOCK_CORRECTIONS:
                    raise error
                if corrections == 1:
                    continue  # if that does not help, the key is under heavy contention
            elif slot and error.code == "overloaded":
                tries -= 1  # only the deadline limits these rounds
            elif not error.temporary or error.code == "unreachable" or tries >= MAX_TRIES:
                raise error
            if slot and error.code == "overloaded":
                error._round_time = time.monotonic() - now
                can_retry = await cluster.wait_out_overload(slot, error, deadline)
            else:
                can_retry = await cluster.wait_briefly(tries, error, deadline)
            if not can_retry:
                raise error
            if request.uncertain and request.is_too_old_to_resend:
                raise error

    def _next_key(self) -> str:
        """Return a key with a UUID of version 7 (RFC 9562, section 6.2, method 3)."""
        self.issued = time.monotonic()
        tick = int((time.time() + self._pool.clock_offset) * 1000 * _TICKS_PER_MILLISECOND)
        # A forked process must not share its parent's name. After the clock was set back, UUIDs
        # could only increase by staying in the future, where nodes refuse them.
        if self._pid != os.getpid() or self._last_tick > tick + _MAX_LEAD:
            self._name = secrets.token_hex(12)
            self._pid = os.getpid()
            self._last_tick = 0
        self._last_tick = max(self._last_tick + 1, tick)
        milliseconds, fraction = divmod(self._last_tick, _TICKS_PER_MILLISECOND)
        bits = milliseconds << 80 | 7 << 76 | fraction << 64 | 2 << 62 | secrets.randbits(62)
        return f'"{self._name}/{uuid.UUID(int=bits)}"'


class SenderPool:
    """Lends out senders. It is safe for concurrent use."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.clock_offset = 0.0  # the cluster's clock minus this machine's
        self._idle: list[Sender] = []

    def take(self) -> Sender:
        try:
            return self._idle.pop()
        except IndexError:
            return Sender(self)

    def give_back(self, sender: Sender) -> None:
        self._idle.append(sender)

    def correct_clock(self, date: float | None) -> None:
        if date is None:
            return
        measured = date + _DATE_ERROR - time.time()
        if abs(measured - self.clock_offset) > _DATE_ERROR:
            self.clock_offset = measured


def is_key_rejected(error: RondoError) -> bool:
    """Report whether a node found the time in an idempotency key too far from its own."""
    return error.code in ("outcome_expired", "idempotency_key_ahead")
