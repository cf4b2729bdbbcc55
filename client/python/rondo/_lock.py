"""Lease-based locks, each stored as a key in a linearizable bucket."""

import logging
import time
from dataclasses import dataclass, replace

from ._errors import LockLostError, RondoError
from ._failover import Cluster
from ._idempotency import Sender, is_key_rejected
from ._wire import Request, encode_duration, key_request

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

    Attributes:
        token: A fencing token that increases with each holder. It exceeds 2**53, so send it to
            other programs as a string.
    """

    def __init__(
        self,
        cluster: Cluster,
        sender: Sender,
        streaks: Streaks,
        name: tuple[str, str],
        value: bytes,
        ttl: float,
    ) -> None:
        self.token = 0
        self._cluster = cluster
        self._sender = sender
        self._streaks = streaks
        self._name = name
        self._ttl = ttl
        # A renewal has time for several attempts.
        self._attempt_timeout = min(ttl / 6, cluster.time_limit())
        timeout = min(cluster.timeout or ttl, self._attempt_timeout)
        self._get = replace(key_request("GET", *name), timeout=timeout)
        self._delete = replace(key_request("DELETE", *name), timeout=timeout)
        put = key_request("PUT", *name, ttl=encode_duration(ttl))
        self._put = replace(put, body=value, timeout=timeout)

        self._revision = ""
        self._renew_at = 0.0
        self._safe_until = 0.0
        self._streak_began: float | None = None
        self._renewal_error: Exception | None = None
        self._stop = cluster.runtime.event()
        self._stopped = cluster.runtime.event()

    @property
    def lost(self) -> bool:
        """Whether another client may hold the lock by now, which is also so after its release."""
        # The clock also counts if the renewals cannot run, as in a blocked event loop.
        return time.monotonic() >= self._safe_until

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the lock is lost or released. Return False if timeout seconds pass first."""
        return self.lost or await self._stopped.wait(timeout) or self.lost

    async def _acquire(self, wait: float) -> None:
        began = time.monotonic()
        deadline = began + wait
        streak = self._streaks.get(self._name)
        if streak and began < streak.ends:
            if began - streak.began < _MAX_STREAK:
                self._streak_began = streak.began
            else:
                await self._cluster.runtime.sleep(streak.ends - began)

        create = replace(self._put, headers={"If-None-Match": "*"})
        failures = 0
        while True:
            try:
                await self._try_acquire(create)
                break
            except RondoError as failure:
                error = failure
            self._streak_began = None
            has_time = time.monotonic() < deadline
            if error.code == "precondition_failed":
                failures = 0
                if time.monotonic() - self._sender.issued > self._ttl:
                    create.uncertain = False  # an attempt that old is no longer expected to arrive
                await self._await_release(create, began, deadline)
            elif is_key_rejected(error) and create.uncertain:
                create.uncertain = False  # if the earlier attempt took the lock, its lease expires
            elif error.temporary:
                failures += 1
                has_time = await self._cluster.back_off(failures, error, deadline)
            else:
                raise error
            if not has_time:
                raise TimeoutError(f"lock {self._name} was not acquired in {wait} s") from error

        self._streak_began = self._streak_began or time.monotonic()
        self._renewer = self._cluster.runtime.spawn(self._keep_renewing())

    async def _try_acquire(self, create: Request) -> None:
        await self._write(create, time.monotonic() + self._ttl)
        create.uncertain = False
        self.token = int(self._revision)
        # The response may be the replay of a much earlier attempt, whose key has expired or soon
        # will. Only a renewal proves that the lock is still ours.
        while time.monotonic() >= self._renew_at:
            await self._write_if_unchanged(self._put, time.monotonic() + self._ttl)

    async def _await_release(self, create: Request, began: float, deadline: float) -> None:
        """Long-poll the key until it is worth trying to create it again."""
        poll = self._get
        revision = None
        while (left := deadline - time.monotonic()) > 0.001:
            if revision:
                wait = min(self._ttl / 10, _MAX_POLL, left)
                poll = replace(poll, headers={"If-None-Match": f'"{revision}"'}, long_poll=wait)
            # Plain polling remains if the user may not read the key, or a node refuses long polls.
            pause = min(self._ttl / 20, 1, left)
            try:
                current = (await self._cluster.send(poll)).document["context"]
            except RondoError as error:
                if error.status == 304:
                    return
                if error.code == "key_not_found":
                    pause = _MAX_HANDOFF_DELAY / (1 + time.monotonic() - began)
                current = revision
            if current == revision:
                await self._cluster.runtime.sleep(pause)
                return
            if create.uncertain and revision:
                return  # the new holder may be our own earlier attempt
            revision = current

    async def _keep_renewing(self) -> None:
        try:
            while not await self._stop.wait(self._renew_at - time.monotonic()):
                await self._write_if_unchanged(self._put, self._safe_until)
        except RondoError as error:
            self._renewal_error = error
            self._safe_until = 0
        finally:
            self._stopped.set()

    async def _release(self) -> None:
        self._stop.set()
        await self._stopped.wait(None)  # interrupting a renewal would leave the revision unknown
        lost = LockLostError(f"lock {self._name} was lost")
        if self.lost:
            raise lost from self._renewal_error
        self._safe_until = 0
        began = time.monotonic()
        try:
            await self._write_if_unchanged(self._delete, began + self._ttl / 3)
        except RondoError as error:
            if error.code == "precondition_failed":
                raise lost from error
            # Raising NotAppliedError would invite the caller to repeat work that has succeeded.
            logging.getLogger("rondo").warning("lock %s is left to expire: %s", self._name, error)

        now = time.monotonic()
        for name, streak in self._streaks.copy().items():
            if streak.ends < now:
                self._streaks.pop(name, None)
        # A waiter needs two round trips: one to see the release, and one to take the lock.
        gap = 2 * _MAX_HANDOFF_DELAY + min(2 * (now - began), 1)
        self._streaks[self._name] = Streak(self._streak_began or now, now + gap)

    async def _write_if_unchanged(self, request: Request, deadline: float) -> None:
        condition = {"If-Match": f'"{self._revision}"'}
        request = replace(request, headers=condition, requires_revision=(0,))
        tries = 0
        while True:
            tries += 1
            try:
                return await self._write(request, deadline)
            except RondoError as error:
                if not error.temporary or not await self._cluster.back_off(tries, error, deadline):
                    raise

    async def _write(self, request: Request, deadline: float) -> None:
        deadline = min(deadline, time.monotonic() + self._attempt_timeout)
        self._revision = (await self._sender.send(request, deadline))["context"]
        if request.method == "PUT":
            self._renew_at = self._sender.issued + self._ttl / 3
            # The last quarter of the lease allows for clock skew.
            self._safe_until = self._sender.issued + self._ttl * 3 / 4
