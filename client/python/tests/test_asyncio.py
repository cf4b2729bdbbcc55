import asyncio
import unittest

import rondo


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
