import asyncio
import sys
import time
import unittest
from unittest import mock

import rondodb
from rondodb._limiter import DEFAULT_TIMEOUT, Call, Limiter, Slot
from rondodb._runtime import AsyncioRuntime

from .fake import SILENT, ScriptedTest, ok, problem

MIB = 1 << 20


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

    def test_writes_wait_for_bytes_unless_they_are_small(self) -> None:
        self.script(ok())
        db = rondodb.Client("a")
        with mock.patch.object(Limiter, "release"):  # it stays in flight
            db.put("b", "k", bytes(10 * MIB))

        async def expire(timeout: float) -> bool:
            self.fake.now += timeout
            return False

        self.enterContext(mock.patch.object(self.fake, "event", lambda: mock.Mock(wait=expire)))
        for once in (False, True):
            with self.assertRaisesRegex(rondodb.NotAppliedError, "not_sent"):
                db.put("b", "k", bytes(MIB), once=once)
        self.script(ok())
        db.put("b", "k", bytes(160 << 10))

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

    async def test_only_prompt_responses_allow_further_write_offs(self) -> None:
        limiter = Limiter(AsyncioRuntime(), 1)

        async def take(*, is_silent: bool) -> Slot:
            slot = await limiter.acquire(Call(time.monotonic() + DEFAULT_TIMEOUT))
            if is_silent:
                limiter.write_off(slot)
            return slot

        written_off = await take(is_silent=True)
        slow = await take(is_silent=True)
        self.skipped = 10
        written_off.release(was_served=True)
        self.assertIsNone(limiter.try_acquire())
        slow.release(was_served=True)
        (await take(is_silent=False)).release(was_served=True)
        await take(is_silent=True)
        self.assertIsNotNone(limiter.try_acquire())

    async def test_only_fast_uploads_earn_credit(self) -> None:
        for latency, want in (0.01, 10), (1.0, 0):
            limiter = Limiter(AsyncioRuntime(), 64)
            with mock.patch("rondodb._limiter.time") as clock:
                clock.monotonic.return_value = 0.0
                for _ in range(20):
                    with await limiter.acquire(Call(60), MIB):
                        clock.monotonic.return_value += latency
                stuck = [await limiter.acquire(Call(60), MIB) for _ in range(10)]
            for slot in stuck:
                limiter.write_off(slot)
            self.assertEqual(sum(slot.is_written_off for slot in stuck), want)

    async def test_slow_link_earns_no_credit_for_large_bodies(self) -> None:
        limiter = Limiter(AsyncioRuntime(), 64)
        with mock.patch("rondodb._limiter.time") as clock:
            clock.monotonic.return_value = 0.0
            large = await limiter.acquire(Call(60), 8 * MIB)
            for size in 0, 150_000, 200_000:  # each with half of 20 Mbit/s
                with await limiter.acquire(Call(60), size):
                    clock.monotonic.return_value += size / 1_250_000
            medium = await limiter.acquire(Call(60), 150_000)
        for slot in medium, large:
            limiter.write_off(slot)
            self.assertFalse(slot.is_written_off)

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


class UploadTest(unittest.IsolatedAsyncioTestCase):
    def enqueue(self, slots: int, sizes: list[int]) -> "list[asyncio.Task[Slot]]":
        limiter = Limiter(AsyncioRuntime(), slots)
        deadline = time.monotonic() + 3600
        return [asyncio.create_task(limiter.acquire(Call(deadline), n * MIB)) for n in sizes]

    async def settle(self) -> None:
        for _ in range(20):
            await asyncio.sleep(0)

    async def rounds(self, slots: int, sizes: list[int]) -> list[int]:
        """Return the round in which each body is sent, if all take equally long."""
        waiters = self.enqueue(slots, sizes)
        rounds = [0] * len(sizes)
        for current in range(1, len(sizes) + 1):
            await self.settle()
            for i, waiter in enumerate(waiters):
                if waiter.done() and not rounds[i]:
                    rounds[i] = current
                    waiter.result().release(was_served=True)
        return rounds

    async def test_burst_of_chunks_is_sent_two_at_a_time(self) -> None:
        self.assertEqual(await self.rounds(64, [4] * 64), [1 + i // 2 for i in range(64)])

    async def test_small_calls_pass_uploads(self) -> None:
        self.assertEqual(await self.rounds(64, [4, 4, 4, 0]), [1, 1, 2, 1])

    async def test_upload_above_the_limit_runs_alone_in_its_turn(self) -> None:
        self.assertEqual(await self.rounds(64, [1, 16, 1, 1]), [1, 2, 3, 3])

    async def test_uploads_and_small_calls_take_turns(self) -> None:
        self.assertEqual(await self.rounds(1, [1, 1, 1, 0, 0, 0]), [1, 3, 5, 2, 4, 6])

    async def test_more_slots_allow_more_bytes(self) -> None:
        self.assertEqual(await self.rounds(128, [8, 8, 8]), [1, 1, 2])

    async def test_cancelled_upload_makes_way_for_the_next(self) -> None:
        _, cancelled, following = self.enqueue(64, [4, 8, 4])
        await self.settle()
        cancelled.cancel()
        await self.settle()
        self.assertTrue(following.done())

    def stop_clock(self) -> mock.Mock:
        now = mock.Mock(return_value=0)
        self.enterContext(mock.patch("rondodb._limiter.time", mock.Mock(monotonic=now)))
        return now

    async def test_started_upload_overtakes_a_burst_and_keeps_its_time(self) -> None:
        now = self.stop_clock()
        limiter = Limiter(AsyncioRuntime(), 64)
        update = Call(10, has_default_limit=True, has_started=True)
        calls = [Call(3600), Call(3600), update]
        first, _, started = [asyncio.create_task(limiter.acquire(c, 8 * MIB)) for c in calls]
        await self.settle()
        now.return_value = 8
        first.result().release(was_served=True)
        await self.settle()
        self.assertIsInstance(started.result(), Slot)
        self.assertEqual(update.deadline, 18)  # with more, conflicts would never end

    async def test_started_and_fresh_uploads_take_turns(self) -> None:
        self.stop_clock()
        limiter = Limiter(AsyncioRuntime(), 64)
        order = []

        async def upload(name: str) -> None:
            with await limiter.acquire(Call(3600, has_started=name == "update"), 8 * MIB):
                order.append(name)
                await self.settle()

        await asyncio.gather(*map(upload, ["update"] * 3 + ["put"] * 3))
        self.assertEqual(order, ["update", "put"] * 3)

    async def test_small_calls_extend_only_uploads_that_wait_for_a_slot(self) -> None:
        for size, deadline in (1, 25), (8, 15):
            now = self.stop_clock()
            limiter = Limiter(AsyncioRuntime(), 2)
            stuck = await limiter.acquire(Call(3600), 8 * MIB)
            small = await limiter.acquire(Call(3600))
            call = Call(15, has_default_limit=True)
            waiter = asyncio.create_task(limiter.acquire(call, size * MIB))
            await self.settle()
            now.return_value = 10
            small.release(was_served=True)
            stuck.release(was_served=False)
            await waiter
            self.assertEqual(call.deadline, deadline)

    async def test_upload_that_need_not_wait_needs_no_reserve(self) -> None:
        self.stop_clock()
        await Limiter(AsyncioRuntime(), 1).acquire(Call(1, last_round=2), MIB)
