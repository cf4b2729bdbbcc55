import asyncio
import unittest
from collections.abc import Iterator
from contextlib import closing, suppress

import rondodb

from .fake import ScriptedTest, ok


class BlockingClientTest(ScriptedTest):
    def test_listing_outlives_the_event_loop_in_which_it_began(self) -> None:
        async def begin() -> Iterator[str]:
            keys = self.db.list("b")
            next(keys)
            return keys

        self.script(ok(keys=["x", "y"]))
        self.assertEqual(list(asyncio.run(begin())), ["y"])


class TransactionTest(unittest.IsolatedAsyncioTestCase):
    async def test_function_may_be_async(self) -> None:
        async def answer(_: rondodb.Txn) -> int:
            await asyncio.sleep(0)
            return 42

        self.assertEqual(await rondodb.AsyncClient().transact([], answer), 42)


class CancellationTest(unittest.IsolatedAsyncioTestCase):
    async def test_timeout_ends_the_call_and_closes_its_connection(self) -> None:
        limit = asyncio.timeout(None)
        closed = asyncio.Event()

        async def stall(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if b"/livez" in await reader.readline():
                writer.close()
                return
            limit.reschedule(0)
            await reader.read()
            writer.close()
            closed.set()

        async with await asyncio.start_server(stall, "127.0.0.1", 0) as server:
            db = rondodb.AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            with self.assertRaises(TimeoutError):
                async with limit:
                    await db.put("b", "k", 1)
            await asyncio.wait_for(closed.wait(), 60)
            await db.close()  # its probe needs the server

    async def test_own_timeout_ends_a_response_that_trickles(self) -> None:
        async def trickle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(ConnectionError):
                writer.write(b"HTTP/1.1 200 OK\r\nX-Endless: ")
                while not reader.at_eof():
                    writer.write(b"x")
                    await writer.drain()
                    await asyncio.sleep(0.02)

        server = await asyncio.start_server(trickle, "127.0.0.1", 0)
        self.addCleanup(server.close)
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with rondodb.AsyncClient(address, timeout=0.2) as db, asyncio.timeout(60):
            with self.assertRaises(rondodb.NotAppliedError):
                await db.get("b", "k")

    async def test_cancellation_is_not_lost_at_any_step(self) -> None:
        async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(ConnectionError):
                await reader.readline()
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
                await reader.read()

        asyncio.get_running_loop().set_debug(False)  # it records a traceback for each step
        server = await asyncio.start_server(respond, "127.0.0.1", 0)
        self.addCleanup(server.close)
        for steps in range(50):
            async with rondodb.AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}") as db:
                call = asyncio.create_task(db.put("b", "k", 1))
                for _ in range(steps):
                    await asyncio.sleep(0)
                was_running = call.cancel()
                await asyncio.wait([call])
                with self.subTest(steps):
                    self.assertEqual(call.cancelled(), was_running, call)
