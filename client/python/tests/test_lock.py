"""What happens between a lock's holder and its background work."""

import threading
from collections.abc import Callable
from unittest import mock

import rondodb
from rondodb._runtime import Work, run_blocking

from .fake import PATIENCE, REFUSED, ScriptedTest, ok, problem

LEASE = 3600


class BackgroundTest(ScriptedTest):
    def test_interrupt_while_the_renewals_start_releases_the_lock(self) -> None:
        spawn = self.fake.spawn
        interrupts = [KeyboardInterrupt]

        def spawn_and_interrupt(work: Work, on_done: Callable[[], None]) -> None:
            spawn(work, on_done)
            if interrupts:
                raise interrupts.pop()

        self.script(ok(), ok())
        with mock.patch.object(self.fake, "spawn", spawn_and_interrupt):
            self.assertRaises(KeyboardInterrupt, self.enterContext, self.db.lock("b", "k"))
        self.assertEqual(self.methods(), ["PUT", "DELETE"])

    def test_refused_replay_is_repeated_when_a_delayed_attempt_can_no_longer_start(self) -> None:
        self.script(KeyboardInterrupt(), problem(412, "precondition_failed"), ok(), ok())
        self.assertRaises(KeyboardInterrupt, self.enterContext, self.db.lock("b", "k"))
        self.db.close()
        self.assertEqual(self.methods(), ["PUT", "PUT", "PUT", "DELETE"])
        keys = self.headers("Idempotency-Key")
        self.assertEqual(keys[2], keys[0])
        # Each attempt has 7 s, so the last replay is sent at the deadline of the first attempt.
        deadlines = self.parameters("deadline")
        self.assertEqual(deadlines[0], "1970-01-02T00:00:07.000Z")
        self.assertEqual(deadlines[2], "1970-01-02T00:00:14.000Z")

    def test_release_does_not_wait_for_threads_when_the_interpreter_exits(self) -> None:
        self.script(ok())
        with self.db.lock("b", "k"):
            self.enterContext(mock.patch("sys.is_finalizing", lambda: True))
        self.assertEqual(self.methods(), ["PUT"])

    def hold_back_renewals(self) -> Callable[[], None]:
        """Return a function that starts the renewals of the next lock, when the first is due."""
        spawn = self.fake.spawn
        held_back = self.enterContext(mock.patch.object(self.fake, "spawn"))

        def start() -> None:
            self.fake.now += LEASE / 3
            held_back.side_effect = spawn
            spawn(*held_back.call_args.args)

        return start

    def test_release_ends_the_retries_of_a_renewal(self) -> None:
        is_retrying = threading.Event()

        async def sleep_until_release(seconds: float) -> None:
            is_retrying.set()
            await lock._lock._stop.wait(None)

        self.script(ok(), REFUSED, ok())
        self.enterContext(mock.patch.object(self.fake, "sleep", sleep_until_release))
        start_renewals = self.hold_back_renewals()
        with rondodb.Client("a").lock("b", "k", ttl=LEASE) as lock:
            start_renewals()
            is_retrying.wait(PATIENCE)
        self.assertEqual(self.methods(), ["PUT", "PUT", "DELETE"])

    def test_forked_copy_of_the_renewals_sends_nothing(self) -> None:
        self.script(ok())
        start_renewals = self.hold_back_renewals()
        with self.assertRaises(rondodb.LockLostError), self.db.lock("b", "k", ttl=LEASE) as lock:
            self.enterContext(mock.patch("os.getpid", lambda: -1))
            start_renewals()
            run_blocking(lock._lock._stopped.wait(None))
        self.assertEqual(self.methods(), ["PUT"])

    def test_lock_survives_a_pause_of_writes(self) -> None:
        pause = [problem(503, "writes_paused", **{"Retry-After": "1"})] * 8
        self.script(*pause, ok(), *pause, ok(), *pause, ok())
        start_renewals = self.hold_back_renewals()
        with rondodb.Client("a").lock("b", "k", ttl=LEASE) as lock:
            with mock.patch.object(lock._lock._stop, "wait", side_effect=[False, True]):
                start_renewals()
                run_blocking(lock._lock._stopped.wait(None))
            self.assertFalse(lock.lost)
        self.assertEqual(self.methods(), ["PUT"] * 18 + ["DELETE"] * 9)
