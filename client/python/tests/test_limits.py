import asyncio
import sys
import time
import unittest
from unittest import mock

import rondodb
from rondodb._limiter import DEFAULT_TIMEOUT, Call, Limiter
from rondodb._runtime import AsyncioRuntime

from .fake import SILENT, ScriptedTest, ok, problem


class TimeoutTest(ScriptedTest):
    def setUp(self) -> None:
        super().setUp()
        self.db = rondodb.Client("a", timeout=1, max_in_flight=1)

    def test_update(self) -> None:
        self.script(0.5, SILENT)
        self.assertRaises(rondodb.OutcomeUnknownError, self.db.update, "b", "k", lambda _: 1)
        self.assertEqual(self.fake.now, 1)

    def test_transact(self) -> None:
        self.script(SILENT)
        self.assertRaises(rondodb.NotAppliedError, self.db.transact, [("b", "k")], lambda _: 1)
        self.assertEqual(self.fake.now, 1)

    def test_endless_conflicts(self) -> None:
        self.script(*[ok(), problem(412, "precondition_failed")] * 100)
        self.assertRaises(rondodb.NotAppliedError, self.db.update, "b", "k", lambda _: 1)
        self.assertLessEqual(self.fake.now, 1)
        self.fake.script.clear()

    def test_slow_function_writes_nothing(self) -> None:
        def slow(_: rondodb.Entry) -> int:
            self.fake.now += 2
            return 1

        self.script(ok())
        self.assertRaisesRegex(rondodb.NotAppliedError, "not_sent", self.db.update, "b", "k", slow)

    def test_node_has_time_to_report_the_outcome(self) -> None:
        self.script(ok())
        self.db.put("b", "k", 1)
        self.assertEqual(self.parameters("timeout"), ["0.8s"])

    def test_largest_timeout(self) -> None:
        self.script(ok())
        rondodb.Client("a", timeout=sys.maxsize).put("b", "k", 1)
        self.assertRegex(self.parameters("deadline")[0], r"^\d{4}-")

    def test_function_may_use_the_only_slot(self) -> None:
        self.script(ok(), ok(), ok())
        self.db.update("b", "k", lambda _: self.db.get("b", "other").exists)

    def test_silent_node_leaves_time_for_another_round(self) -> None:
        self.script(SILENT, ok())
        rondodb.Client("a").put("b", "k", 1, once=True)


class LimiterTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.skipped = 0.0
        clock = mock.Mock(monotonic=lambda: time.monotonic() + self.skipped)
        self.enterContext(mock.patch("rondodb._limiter.time", clock))
        self.limiter = Limiter(AsyncioRuntime(), 1)
        self.assertIsNotNone(self.limiter.try_acquire())

    async def enqueue(self, **state: bool) -> "asyncio.Task[object]":
        call = Call(time.monotonic() + 10 * DEFAULT_TIMEOUT, **state)
        waiter: asyncio.Task[object] = asyncio.create_task(self.limiter.acquire(call))
        await asyncio.sleep(0)
        return waiter

    async def test_started_calls_go_first(self) -> None:
        fresh = await self.enqueue()
        started = await self.enqueue(has_started=True)
        self.limiter.release(was_served=True)
        done, _ = await asyncio.wait([fresh, started], return_when=asyncio.FIRST_COMPLETED)
        self.assertEqual(done, {started})

    async def test_cancelled_waiter_passes_its_slot_on(self) -> None:
        cancelled = await self.enqueue()
        following = await self.enqueue()
        self.limiter.release(was_served=True)
        cancelled.cancel()
        await following

    async def test_moving_queue_does_not_use_up_the_default_limit(self) -> None:
        waiter = await self.enqueue(has_default_limit=True)
        self.skipped = 3600
        self.limiter.release(was_served=True)
        await waiter

    async def test_stuck_queue_uses_up_the_default_limit(self) -> None:
        waiter = await self.enqueue(has_default_limit=True)
        self.skipped = 3600
        self.limiter.release(was_served=False)
        with self.assertRaisesRegex(rondodb.NotAppliedError, "not_sent"):
            await waiter

    async def test_timeout_includes_the_queue(self) -> None:
        waiter = await self.enqueue()
        self.skipped = 3600
        self.limiter.release(was_served=True)
        with self.assertRaisesRegex(rondodb.NotAppliedError, "not_sent"):
            await waiter
        self.assertIsNotNone(self.limiter.try_acquire())

    async def test_slot_is_not_wasted_on_a_call_that_is_about_to_give_up(self) -> None:
        waiter = await self.enqueue()
        self.skipped = 10 * DEFAULT_TIMEOUT - 1
        self.limiter.release(was_served=True)
        with self.assertRaisesRegex(rondodb.NotAppliedError, "not_sent"):
            await waiter
