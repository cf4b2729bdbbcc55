"""Lease-based locks, each stored as a key in a linearizable bucket."""

import logging
import math
import os
import time
from dataclasses import dataclass, replace

from ._errors import InvalidArgumentError, LockHeldError, LockLostError, RondoError
from ._failover import DEADLINE_MARGIN, as_uncertain
from ._idempotency import SenderPool, is_key_rejected
from ._limiter import Call, Slot
from ._runtime import Event
from ._wire import Request, encode_ttl, key_request

_CANCEL_GRACE = 1.0  # seconds for which a cancelled caller waits for the release
_MAX_POLL = 5.0  # seconds, during which a waiter cannot detect that its node has stalled

# A lock has no queue. Two delays prevent starvation: after a release, clients that have waited
# longer retry earlier, and a client that keeps reacquiring the lock yields.
_MAX_HANDOFF_DELAY = 0.05
_MAX_STREAK = 0.5


@dataclass
class Streak:
    """A series of consecutive acquisitions of a lock by one client."""

    began: float
    ends: float  # by then, a waiter has had the time to take the released lock


Streaks = dict[tuple[str, str], Streak]  # by bucket and key


class AsyncLock:
    """A lock that AsyncClient.lock has acquired.

    Renewals and the release run in the background, where cancellations do not reach them.

    Attributes:
        token: A fencing token that increases with each holder. It exceeds 2**53, so send it to
            other programs as a string.
    """

    def __init__(
        self,
        senders: SenderPool,
        streaks: Streaks,
        name: tuple[str, str],
        value: tuple[bytes, str],
        ttl: float,
    ) -> None:
        if not 1 <= ttl < math.inf:
            raise InvalidArgumentError("the ttl of a lock must be finite, and at least 1 s")
        data, content_type = value
        self._get = key_request("GET", *name)
        self._delete = key_request("DELETE", *name)
        self._put = key_request("PUT", *name, ttl=encode_ttl(ttl))
        self._put.headers["Content-Type"] = content_type
        self._put.body = data
        self._create = replace(self._put, headers=self._put.headers | {"If-None-Match": "*"})

        self.token = 0
        self._cluster = senders.cluster
        self._pool = self._cluster.pool()
        self._pid = os.getpid()
        self._senders = senders
        self._sender = senders.take()
        self._streaks = streaks
        self._name = name
        self._ttl = ttl
        # A renewal has time for several attempts.
        self._attempt_timeout = min(ttl / 6, self._cluster.time_limit)

        # The caller owns these fields first, then _keep_renewing, and then _delete_key.
        self._latest: Request | None = None  # the last write that was sent
        self._latest_deadline = 0.0  # of its last attempt
        self._revision = ""
        self._renew_at = 0.0
        self._safe_until = 0.0
        self._streak_began: float | None = None
        self._loss: RondoError | None = None  # the error that shows that the lock was lost

        self._is_released = False
        self._is_release_waiting = False  # for the end of the renewals
        self._stop = self._cluster.runtime.event()
        self._stopped = self._cluster.runtime.event()  # the renewals have ended

    @property
    def lost(self) -> bool:
        """Whether another client may hold the lock by now, which is also so after its release."""
        if self._is_released or self._loss or self._pid != os.getpid():
            return True
        # The clock also counts if the renewals cannot run, as in a blocked event loop.
        return time.monotonic() >= self._safe_until

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the lock is lost or released. Return False if timeout seconds pass first."""
        return self.lost or await self._stopped.wait(timeout) or self.lost

    async def _acquire(self, wait: float) -> None:
        try:
            await self._wait_and_create(wait)
            self._streak_began = self._streak_began or time.monotonic()
            # Starting a thread waits for it, so even this can be interrupted.
            self._cluster.runtime.spawn(self._keep_renewing, self._stopped.set)
        except BaseException as error:
            if self._revision or (self._latest and self._latest.uncertain):
                # The key may be ours, and would block everyone for a whole lease.
                self._stop.set()
                deleted = self._pool.clean_up(self._undo_acquisition)
                if not isinstance(error, Exception):  # the process may be about to exit
                    await deleted.wait(_CANCEL_GRACE)
            else:
                self._senders.give_back(self._sender)
            raise

    async def _undo_acquisition(self) -> None:
        """Delete the key if an attempt has created it, or may still create it."""
        latest_start = self._latest_deadline + DEADLINE_MARGIN

        async def delete_later() -> None:
            await self._cluster.runtime.sleep(max(latest_start - time.monotonic(), 0))
            await self._delete_key()
            self._senders.give_back(self._sender)

        await self._delete_key()
        if self._loss and self._create.uncertain:
            # Another client holds the lock. After its release, a delayed attempt can still create
            # the key until its deadline. A cancelled caller does not wait for a second cleanup.
            self._pool.clean_up(delete_later)
        else:
            self._senders.give_back(self._sender)

    async def _wait_and_create(self, wait: float) -> None:
        began = time.monotonic()
        deadline = began + wait
        streak = self._streaks.get(self._name)
        if streak and began < streak.ends:
            if began - streak.began < _MAX_STREAK:
                self._streak_began = streak.began
            else:
                await self._cluster.runtime.sleep(min(streak.ends - began, wait))

        create = self._create
        failures = 0
        while True:
            try:
                return await self._try_acquire()
            except RondoError as failure:
                error = as_uncertain(create, failure) if create.uncertain else failure
            self._streak_began = None
            has_time = time.monotonic() < deadline
            if error.code == "precondition_failed":
                if not has_time:
                    raise LockHeldError(f"another client holds the lock {self._name}")
                failures = 0
                if time.monotonic() - self._sender.issued > self._ttl:
                    create.uncertain = False  # an attempt that old is no longer expected to arrive
                await self._await_release(began, deadline)
            elif is_key_rejected(error) and create.uncertain and has_time:
                create.uncertain = False  # if the earlier attempt took the lock, its lease expires
            else:
                failures += 1
                if not error.temporary:
                    raise error
                if not await self._cluster.back_off(failures, error, deadline):
                    raise error

    async def _try_acquire(self) -> None:
        call = self._cluster.new_call()
        with await self._pool.requests.acquire(call) as slot:
            await self._write(self._create, call.deadline, slot)
        self.token = int(self._revision)
        # The response may be the replay of a much earlier attempt, whose key has expired or soon
        # will. Only a renewal proves that the lock is still ours.
        while time.monotonic() >= self._renew_at:
            await self._write_if_unchanged(self._put, time.monotonic() + self._ttl)

    async def _await_release(self, began: float, deadline: float) -> None:
        """Long-poll the key until it is worth trying to create it again."""
        revision = ""
        while (left := deadline - time.monotonic()) > 0.001:
            # Plain polling remains if the user may not read the key, or there are too many polls.
            pause = min(self._ttl / 20, 1, left)
            try:
                current = await self._poll(revision, min(self._ttl / 10, _MAX_POLL, left))
            except RondoError as error:
                if error.status == 304:
                    return
                if error.code == "key_not_found":
                    pause = _MAX_HANDOFF_DELAY / (1 + time.monotonic() - began)
                current = revision
            if current == revision:
                await self._cluster.runtime.sleep(pause)
                return
            if self._create.uncertain and revision:
                return  # the new holder may be our own earlier attempt
            revision = current

    async def _poll(self, revision: str, wait: float) -> str:
        """Return the key's revision. If one is given, wait for another if there is a slot."""
        limit = self._attempt_timeout
        if not revision:
            reply = await self._cluster.send(self._get, Call(time.monotonic() + limit))
            return str(reply.document["context"])
        slot = self._pool.polls.try_acquire()
        if slot is None:
            return revision
        poll = replace(self._get, headers={"If-None-Match": f'"{revision}"'}, long_poll=wait)
        with slot:
            reply = await self._cluster.send_round(poll, time.monotonic() + wait + limit)
        return str(reply.document["context"])

    async def _keep_renewing(self) -> None:
        try:
            while not await self._stop.wait(self._renew_at - time.monotonic()):
                if self._pid != os.getpid():
                    return  # unlike a thread, a greenlet is copied by a fork
                await self._write_if_unchanged(self._put, self._safe_until)
        except RondoError as error:
            self._loss = error

    async def _release(self) -> None:
        """Release the lock, and raise LockLostError if another client may have held it."""
        deleted = self._begin_release()
        if deleted:
            await deleted.wait(None)
        if not deleted or (self._loss and self._loss.code == "precondition_failed"):
            raise LockLostError(f"lock {self._name} was lost") from self._loss

    async def _release_after_cancellation(self) -> None:
        # In a cancel scope of anyio, even this wait is cancelled. The release goes on regardless.
        if deleted := self._begin_release():
            await deleted.wait(_CANCEL_GRACE)

    def _begin_release(self) -> Event | None:
        """Return an event for the end of the release, or None if the lock is not ours any more."""
        was_lost = self.lost
        self._is_released = True
        self._is_release_waiting = True
        if self._pid == os.getpid():  # a forked process has neither the lock nor its thread
            self._stop.set()
        return None if was_lost else self._pool.clean_up(self._finish_release)

    async def _finish_release(self) -> None:
        await self._stopped.wait(None)
        self._is_release_waiting = False
        began = time.monotonic()
        await self._delete_key()
        self._senders.give_back(self._sender)

        now = time.monotonic()
        for name, streak in self._streaks.copy().items():
            if streak.ends < now:
                self._streaks.pop(name, None)
        # A waiter needs two round trips: one to see the release, and one to take the lock.
        gap = 2 * _MAX_HANDOFF_DELAY + min(2 * (now - began), 1)
        self._streaks[self._name] = Streak(self._streak_began or now, now + gap)

    async def _delete_key(self) -> None:
        limit = min(self._ttl / 3, self._cluster.time_limit)
        try:
            await self._write_if_unchanged(self._delete, time.monotonic() + limit)
        except RondoError as error:
            if error.code == "precondition_failed":
                self._loss = error
            else:
                # Raising NotAppliedError would invite the caller to repeat work that has succeeded.
                logger = logging.getLogger("rondodb")
                logger.warning("lock %s is left to expire: %s", self._name, error)

    async def _write_if_unchanged(self, request: Request, deadline: float) -> None:
        if self._latest and self._latest.uncertain:
            # Its replay reveals the revision. If that is applied, a delayed attempt cannot be.
            await self._write_until_answered(self._latest, deadline)
        headers = request.headers | {"If-Match": f'"{self._revision}"'}
        conditional = replace(request, headers=headers, requires_revision=(0,))
        await self._write_until_answered(conditional, deadline)

    async def _write_until_answered(self, request: Request, deadline: float) -> None:
        tries = 0
        while True:
            tries += 1
            try:
                with await self._pool.leases.acquire(Call(deadline)):
                    return await self._write(request, deadline)
            except RondoError as error:
                if not error.temporary:
                    raise
                if not await self._cluster.wait_briefly(tries, error, deadline):
                    raise
                if self._is_release_waiting:  # a renewal would go on for much of the lease
                    raise

    async def _write(self, request: Request, deadline: float, slot: Slot | None = None) -> None:
        deadline = min(deadline, time.monotonic() + self._attempt_timeout)
        self._latest = request
        self._latest_deadline = deadline
        self._revision = (await self._sender.send(request, deadline, slot))["context"]
        request.uncertain = False
        if request.method == "PUT":
            self._renew_at = self._sender.issued + self._ttl / 3
            # The last quarter of the lease allows for clock skew.
            self._safe_until = self._sender.issued + self._ttl * 3 / 4
