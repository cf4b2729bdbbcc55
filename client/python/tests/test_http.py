"""Both clients on real sockets, against a server that sends what each test tells it to."""

import asyncio
import gc
import inspect
import socket
import threading
import unittest
from collections.abc import Callable
from typing import Any

import rondodb

from .fake import PATIENCE, Request, ok, problem

Handler = Callable[[socket.socket], object]


def read_head(peer: socket.socket) -> Request:
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        byte = peer.recv(1)
        if not byte:
            raise EOFError("the client has closed the connection")
        head += byte
    return Request.parse("http", head)


def read_request(peer: socket.socket) -> Request:
    request = read_head(peer)
    length = int(request.headers.get("Content-Length", 0))
    while len(request.content) < length and (part := peer.recv(length - len(request.content))):
        request.content += part
    return request


def answer(*responses: bytes) -> Handler:
    def handle(peer: socket.socket) -> None:
        for response in responses:
            read_request(peer)
            peer.sendall(response)

    return handle


class BlockingTest(unittest.IsolatedAsyncioTestCase):
    client: Any = rondodb.Client

    def setUp(self) -> None:
        self.listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(PATIENCE)
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.db = self.client(self.address, timeout=PATIENCE)
        self.closed = threading.Semaphore(0)  # counts the connections that the server has closed

    async def asyncTearDown(self) -> None:
        await self.call("close")

    def serve(self, *handlers: Handler) -> None:
        """Accept one connection for each handler, and close it when that returns."""

        def run() -> None:
            for handle in handlers:
                with self.listener.accept()[0] as peer:
                    peer.settimeout(PATIENCE)
                    handle(peer)
                self.closed.release()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.addCleanup(thread.join)

    async def call(self, method: str, *arguments: object) -> Any:
        result = getattr(self.db, method)(*arguments)
        return await result if inspect.isawaitable(result) else result

    async def put(self, value: object = 1) -> str:
        return str((await self.call("put", "b", "k", value)).context)

    async def test_connection_is_reused(self) -> None:
        self.serve(answer(ok(context="a"), ok(context="b")))
        self.assertEqual([await self.put(), await self.put()], ["a", "b"])

    async def test_write_avoids_a_connection_that_was_closed_while_idle(self) -> None:
        self.serve(answer(ok()), answer(ok(context="b")))
        await self.put()
        self.closed.acquire()  # it blocks the event loop, which therefore has not noticed
        self.assertEqual(await self.put(), "b")

    async def test_connection_is_not_reused_after(self) -> None:
        cases = {
            "an extra response": ok() + ok(context="extra"),
            "extra bytes": ok() + b"\0",
            "Connection: close": ok().replace(b"\r\n", b"\r\nConnection: close\r\n", 1),
        }
        for name, first in cases.items():

            def stay_open(peer: socket.socket, first: bytes = first) -> None:
                answer(first)(peer)
                peer.recv(1)

            with self.subTest(name):
                self.serve(stay_open, answer(ok(context="b")))
                self.assertEqual([await self.put(), await self.put()], ["7", "b"])
                self.closed.acquire()
                self.closed.acquire()

    async def test_all_framings_of_a_response(self) -> None:
        chunks = b'5\r\n{"con\r\na\r\ntext":"7"}\r\n0\r\n\r\n'
        cases = {
            "chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks,
            "until the end of the connection": b'HTTP/1.0 200 OK\r\n\r\n{"context":"7"}',
            "after an interim response": b"HTTP/1.1 100 Continue\r\n\r\n" + ok(),
        }
        for name, response in cases.items():
            with self.subTest(name):
                self.serve(answer(response))
                self.assertEqual(await self.put(), "7")
                self.closed.acquire()

    async def test_outcome_is_unknown_without_a_whole_response(self) -> None:
        chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n"
        short = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}"
        for response in (b"", b"HTTP/1.1 200 OK\r\n", short, chunked, b"SSH-2.0\r\n"):
            with self.subTest(response), self.assertRaises(rondodb.OutcomeUnknownError):
                self.serve(answer(response))
                await self.put()

    async def test_write_is_not_applied_without_a_connection(self) -> None:
        bound = self.enterContext(socket.socket())  # it does not listen
        bound.bind(("127.0.0.1", 0))
        self.db = self.client(f"127.0.0.1:{bound.getsockname()[1]}")
        with self.assertRaises(rondodb.NotAppliedError):
            await self.put()

    async def test_write_is_not_applied_after_a_failed_handshake(self) -> None:
        self.serve(lambda peer: peer.recv(1))
        self.db = self.client("https://" + self.address)
        with self.assertRaises(rondodb.NotAppliedError):
            await self.put()

    async def test_large_body_arrives_whole_under_the_path_of_the_address(self) -> None:
        value = bytes(range(256)) * 40_000
        requests = []

        def record(peer: socket.socket) -> None:
            requests.append(read_request(peer))
            peer.sendall(ok())

        self.serve(record)
        self.db = self.client(f"http://{self.address}/my db/", timeout=PATIENCE)
        await self.put(value)
        self.assertEqual(requests[0].url.netloc, self.address)
        self.assertEqual(requests[0].url.path, "/my%20db/v1/kv/b/k")
        self.assertTrue(requests[0].content == value)

    async def test_refusal_may_precede_the_end_of_the_body(self) -> None:
        def refuse(peer: socket.socket) -> None:
            read_head(peer)
            peer.sendall(problem(413, "too_large"))
            while peer.recv(1 << 20):
                pass

        self.serve(refuse)
        with self.assertRaises(rondodb.NotAppliedError) as raised:
            await self.put(b"x" * (8 << 20))
        self.assertEqual(raised.exception.code, "too_large")

    async def test_dropped_client_closes_its_connection(self) -> None:
        def wait_for_end(peer: socket.socket) -> None:
            answer(ok())(peer)
            peer.recv(1)

        self.serve(wait_for_end)
        await self.put()
        self.db = self.client(self.address)
        gc.collect()
        self.assertTrue(await asyncio.to_thread(self.closed.acquire, timeout=PATIENCE / 2))


class AsyncioTest(BlockingTest):
    client = rondodb.AsyncClient
