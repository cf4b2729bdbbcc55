"""The deadline of a call, and the limit on requests in flight."""

import math
import threading
import time
from collections import OrderedDict
from dataclasses import dataclass

from ._errors import RondoError, not_sent
from ._runtime import Event, Runtime
from ._watchdog import SILENCE_LIMIT, Watchdog

DEFAULT_TIMEOUT = 15.0
_MAX_RESERVE = 2.0
# A larger body is an upload. Uploads share this much for each slot: by default 10 MiB, a little
# less than a node accepts from one user. It would receive more only to refuse it.
_BYTES_PER_SLOT = 160 << 10
# Credit is counted in multiples of the whole limit; see Limiter.write_off.
_MAX_CREDIT = 3
_FIRST_CREDIT = 0.001  # for one small request; one more upload could overload the network
# The largest body that spends the credit of small requests. Even with all of that spent, such
# bodies stay within the limit on bytes.
_MAX_SMALL_BODY = _BYTES_PER_SLOT // (1 + _MAX_CREDIT)


@dataclass
class Call:
    """One call of the application, with all its requests and retries."""

    deadline: float  # a value of time.monotonic
    has_default_limit: bool = False  # the application has set no timeout
    has_started: bool = False  # it has had a slot
    started: float = 0  # when its last round began, after any wait
    last_round: float = 0  # how long the nodes took to refuse it as overloaded

    def note_progress(self, at: float, left: float = DEFAULT_TIMEOUT) -> None:
        """Restart the default time limit, which is there to end calls that get nowhere."""
        if self.has_default_limit:
            self.deadline = max(self.deadline, at + left)

    def reserve(self) -> float:
        """Return how much of the time that is left is kept for the request, not spent in a queue.

        Otherwise, under overload, each slot would go to a call that is about to give up.
        """
        if self.has_default_limit:
            return 0
        return max(min((self.deadline - time.monotonic()) / 4, _MAX_RESERVE), self.last_round)


class Limiter:
    """Limits the requests in flight, and the bytes of uploads. It is safe for concurrent use."""

    def __init__(self, runtime: Runtime, slots: int, watchdog: Watchdog | None = None) -> None:
        self._runtime = runtime
        self._watchdog = watchdog
        self._slots = slots
        self._mutex = threading.Lock()  # guards the fields below, and is never held during a wait
        self._free = slots
        self._last_served = -math.inf  # when a node last served a request
        # Calls that have started go first: otherwise, the write of an update would wait behind a
        # whole burst, and its read would be out of date.
        self._started: OrderedDict[Event, int] = OrderedDict()
        self._fresh: OrderedDict[Event, int] = OrderedDict()
        # With their sizes. Strictly in order, so that smaller ones cannot starve a large one.
        self._started_uploads: OrderedDict[Event, int] = OrderedDict()
        self._fresh_uploads: OrderedDict[Event, int] = OrderedDict()
        self._last_upload_served = -math.inf  # like _last_served, for the uploads that wait
        self._has_upload_failed = False  # the last one that ended was not served
        self._is_fresh_turn = False  # the last upload that got a slot was from _started_uploads
        self._max_bytes = max(slots * _BYTES_PER_SLOT, 10 << 20)
        self._bytes = 0  # of the uploads in flight
        self._was_upload = False  # the last waiter that got a slot
        # Small requests cannot earn credit for uploads (True): they are fast on a slow network too.
        self._credit = {False: _FIRST_CREDIT, True: 0.0}

    def try_acquire(self) -> "Slot | None":
        with self._mutex:
            if self._free == 0:
                return None
            self._free -= 1
        return Slot(self)

    async def acquire(self, call: Call, size: int = 0) -> "Slot":
        """Wait for a slot while the call has enough time. Use the result in a with statement."""
        if time.monotonic() >= call.deadline:
            raise not_sent()
        if size > _BYTES_PER_SLOT:
            slot = await self._wait(call, size)
        else:
            slot = self.try_acquire() or await self._wait(call, 0)
        slot.body_size = size
        if not call.has_started:
            call.has_started = True
            call.started = time.monotonic()
        return slot

    def release(self, size: int = 0, *, was_served: bool, slot: "Slot | None" = None) -> None:
        with self._mutex:
            if size:
                self._has_upload_failed = not was_served
            if was_served:
                self._last_served = time.monotonic()
                if size or (not self._has_upload_failed and self._next_upload_fits()):
                    self._last_upload_served = self._last_served
            if was_served and slot and time.monotonic() - slot.granted < self._prompt_time(slot):
                earned = self._credit[slot.is_large] + self._share(slot.body_size)
                self._credit[slot.is_large] = min(earned, _MAX_CREDIT)
            if not (slot and slot.is_written_off):
                self._pass_on(size)

    def write_off(self, slot: "Slot") -> None:
        """Pass a slot on while its request keeps waiting for a silent node.

        That takes credit, which only prompt responses earn: if all nodes or the network are slow,
        more requests would make it worse.
        """
        with self._mutex:
            if slot.is_held and not slot.is_written_off and self._credit[slot.is_large] > 0:
                self._credit[slot.is_large] -= self._share(slot.body_size)
                slot.is_written_off = True
                self._pass_on(slot.size)

    def _prompt_time(self, slot: "Slot") -> float:
        """Return how soon a request must be served to earn credit.

        A large body must show that the network can carry the whole limit within SILENCE_LIMIT.
        """
        if not slot.is_large:
            return SILENCE_LIMIT
        # Requests share the network equally, so a larger upload has sent no more than this one.
        size = slot.body_size
        carried = max(size, min(self._bytes, size * (self._slots - self._free)))
        return SILENCE_LIMIT * min(carried / self._max_bytes, 1)

    def _share(self, size: int) -> float:
        """Return the part of the limit that a request takes."""
        return min(max(1 / self._slots, size / self._max_bytes), 1)

    async def _wait(self, call: Call, size: int) -> "Slot":
        queue = self._started if call.has_started else self._fresh
        if size:
            queue = self._started_uploads if call.has_started else self._fresh_uploads
        left = call.deadline - time.monotonic()  # it gets no more back, so endless retries end
        reserve = call.reserve()
        granted = self._runtime.event()
        with self._mutex:
            queue[granted] = size
            self._grant()
            if granted not in queue:
                return Slot(self, size)  # it has not waited, so it needs no reserve
        try:
            if self._watchdog:
                self._watchdog.start_timer()
            while True:
                has_slot = await granted.wait(call.deadline - reserve - time.monotonic())
                if size:
                    call.note_progress(self._last_upload_served, left)
                elif not call.has_started:
                    call.note_progress(self._last_served, left)
                if time.monotonic() >= call.deadline - reserve:
                    raise not_sent()
                if has_slot:
                    return Slot(self, size)
        except BaseException:
            with self._mutex:
                if granted in queue:
                    del queue[granted]
                    self._grant()  # the next upload may be smaller
                else:
                    self._pass_on(size)
            raise

    def _pass_on(self, size: int) -> None:
        """Give a slot and its bytes to waiters, or free them. The caller holds the mutex."""
        self._free += 1
        self._bytes -= size
        self._grant()

    def _grant(self) -> None:
        """Give the free slots to uploads and other requests in turn, so that neither starve."""
        while self._free > 0:
            queue = self._started or self._fresh
            if self._next_upload_fits() and not (queue and self._was_upload):
                queue = self._upload_queue()
                self._is_fresh_turn = queue is self._started_uploads
            if not queue:
                return
            granted, size = queue.popitem(last=False)
            self._free -= 1
            self._bytes += size
            self._was_upload = size > 0
            granted.set()

    def _upload_queue(self) -> OrderedDict[Event, int]:
        """The two take turns: updates in a loop can keep _started_uploads from ever emptying."""
        if self._is_fresh_turn:
            return self._fresh_uploads or self._started_uploads
        return self._started_uploads or self._fresh_uploads

    def _next_upload_fits(self) -> bool:
        size = next(iter(self._upload_queue().values()), 0)
        return size > 0 and (self._bytes == 0 or self._bytes + size <= self._max_bytes)


class Slot:
    """The permission to have one request in flight, until the end of a with block."""

    def __init__(self, limiter: Limiter, size: int = 0) -> None:
        self._limiter = limiter
        self.size = size  # of the body, if it is an upload
        self.body_size = size  # also if it is not
        self.is_held = True
        self.granted = time.monotonic()
        self.is_written_off = False  # it no longer counts toward the limit

    @property
    def is_large(self) -> bool:
        return self.body_size > _MAX_SMALL_BODY

    def release(self, *, was_served: bool) -> None:
        if self.is_held:
            self.is_held = False
            self._limiter.release(self.size, was_served=was_served, slot=self)

    async def reacquire(self, call: Call) -> bool:
        """Report whether the slot is back in time."""
        try:
            await self._limiter.acquire(call, self.size)
        except RondoError:
            return False  # an earlier error has the outcome of the call
        self.granted = time.monotonic()
        self.is_written_off = False
        self.is_held = True
        return True

    def __enter__(self) -> "Slot":
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        is_answer = isinstance(error, RondoError) and 0 < error.status < 500
        self.release(was_served=error is None or is_answer)
