"""Tests of what is particular to Python, against the suite's cluster."""

import asyncio
import gc
import math
import os
import threading
import unittest
import uuid

import anyio
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

import rondodb
from environment import NODES, SETTINGS

NODE = NODES[0]  # with one address, no request is abandoned on a busy machine
LONG_LEASE = 600  # outlasts the tests, so that only a release can free a lock
ADD_ONE = {"n": {"$add": 1}}

TEXT = st.text(st.sampled_from('a1"\\\n\0é\u2028\ufeff\U0001f375\ud83c\udf75'))
SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | TEXT
VALUES = st.binary() | st.recursive(
    SCALARS,
    lambda inner: st.lists(inner)
    | st.dictionaries(TEXT | st.just("value"), inner)
    | st.tuples(inner)
    | st.dictionaries(st.integers(), inner, max_size=1),
    max_leaves=8,
)


def open_sockets():
    count = 0
    for entry in os.scandir("/proc/self/fd"):
        count += os.readlink(entry.path).startswith("socket:")
    return count


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.db = self.enterContext(rondodb.Client(NODE, **SETTINGS))
        self.async_db = rondodb.AsyncClient(NODE, **SETTINGS)
        self.key = uuid.uuid4().hex
        gc.collect()
        gc.disable()  # the client must close its sockets itself
        self.addCleanup(gc.enable)
        self.sockets = open_sockets()

    def assert_nothing_is_left(self):
        self.assertEqual(list(self.db.list("linearizable", self.key + "/")), [])
        self.db.close()
        self.assertEqual(open_sockets(), self.sockets)

    def test_values_come_back_as_they_were_stored(self):
        accepted = []

        @settings(deadline=None, database=None, suppress_health_check=list(HealthCheck))
        @given(VALUES, st.sampled_from([None, 3600, math.inf]))
        @example(b"123456", None)
        @example(b"null", None)
        @example(None, 3600)
        @example([10**30, 1.0, -0.0, True], math.inf)
        def check(value, ttl):
            try:
                self.db.put("expiring", self.key, value, ttl=ttl)
            except rondodb.InvalidArgumentError as error:
                self.assertEqual(error.status, 0, "only the client may refuse a value")
                return
            accepted.append(value)
            [before] = self.db.get("expiring", self.key).versions
            self.assertEqual(repr(before.value), repr(value))  # that compares the types too
            self.db.update("expiring", self.key, lambda current: current.value)
            [after] = self.db.get("expiring", self.key).versions
            self.assertEqual(repr(after.value), repr(value))
            self.assertEqual(after.content_type, before.content_type)
            self.assertEqual(after.expires, before.expires)

        check()
        self.assertGreater(len(accepted), 20)

    def test_long_text_stays_text(self):
        text = "\1" * 20_000  # nodes send it in base64
        self.db.put("siblings", self.key, text, content_type="text/plain")
        self.assertEqual(self.db.get("siblings", self.key).value, text)

    def test_each_call_in_its_own_event_loop(self):
        for _ in range(5):
            asyncio.run(self.async_db.patch("linearizable", self.key, ADD_ONE, once=True))
        self.assertEqual(self.db.get("linearizable", self.key).value, {"n": 5})
        self.assert_nothing_is_left()

    def test_forked_process_leaves_the_lock_and_the_connections_alone(self):
        with self.db.lock("linearizable", self.key + "/", ttl=LONG_LEASE) as lock:
            child = os.fork()
            if child == 0:
                try:
                    self.db.patch("linearizable", self.key, ADD_ONE, once=True)
                    self.db.close()
                    os._exit(0 if lock.lost else 2)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.db.patch("linearizable", self.key, ADD_ONE, once=True)
        self.assertEqual(self.db.get("linearizable", self.key).value, {"n": 2})

    def test_cancellation_at_any_step_of_a_lock(self):
        async def cancel_after(steps, scope):
            for _ in range(steps):
                await asyncio.sleep(0)
            scope.cancel()

        async def main():
            for steps in range(0, 200, 5):
                async with anyio.create_task_group() as group:
                    group.start_soon(cancel_after, steps, group.cancel_scope)
                    key = f"{self.key}/{steps}"
                    async with self.async_db.lock("linearizable", key, ttl=LONG_LEASE):
                        await asyncio.Event().wait()
                await self.async_db.close()  # the next round begins with a TLS handshake

        asyncio.run(main())
        self.assert_nothing_is_left()

    def test_end_of_the_event_loop_releases_locks_and_watches(self):
        async def hold(is_ready):
            async with self.async_db.lock("linearizable", self.key + "/", ttl=LONG_LEASE):
                await anext(self.async_db.watch("siblings", self.key, on_ready=is_ready.set))

        async def main():
            is_ready = asyncio.Event()
            holder = asyncio.create_task(hold(is_ready))
            await is_ready.wait()
            return holder

        self.assertTrue(asyncio.run(main()).cancelled())
        self.assert_nothing_is_left()

    def test_close_ends_a_watch_in_another_thread(self):
        is_ready = threading.Event()
        watch = self.db.watch("siblings", self.key, on_ready=is_ready.set)
        watcher = threading.Thread(target=list, args=[watch])
        watcher.start()
        is_ready.wait()
        self.db.close()
        watcher.join()

    def test_close_ends_a_watch_in_another_task(self):
        async def main():
            is_ready = asyncio.Event()
            watch = self.async_db.watch("siblings", self.key, on_ready=is_ready.set)
            watcher = asyncio.ensure_future(anext(watch, "ended"))
            await is_ready.wait()
            await self.async_db.close()
            return await watcher

        self.assertEqual(asyncio.run(main()), "ended")
        self.assert_nothing_is_left()


unittest.main()
