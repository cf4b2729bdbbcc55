import asyncio
import unittest
from contextlib import closing, suppress

import rondo


class TransactionTest(unittest.IsolatedAsyncioTestCase):
    async def test_function_must_not_leave_its_work_to_a_task(self) -> None:
        with self.assertRaises(TypeError):
            await rondo.AsyncClient().transact([], lambda _: asyncio.gather())


class CancellationTest(unittest.IsolatedAsyncioTestCase):
    async def test_timeout_ends_the_call_and_closes_its_connection(self) -> None:
        limit = asyncio.timeout(None)
        closed = asyncio.Event()

        async def stall(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readline()
            limit.reschedule(0)
            await reader.read()
            writer.close()
            closed.set()

        async with await asyncio.start_server(stall, "127.0.0.1", 0) as server:
            db = rondo.AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            with self.assertRaises(TimeoutError):
                async with limit:
                    await db.put("b", "k", 1)
            await asyncio.wait_for(closed.wait(), 60)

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
            async with rondo.AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}") as db:
                call = asyncio.create_task(db.put("b", "k", 1))
                for _ in range(steps):
                    await asyncio.sleep(0)
                was_running = call.cancel()
                await asyncio.wait([call])
                with self.subTest(steps):
                    self.assertEqual(call.cancelled(), was_running, call)
