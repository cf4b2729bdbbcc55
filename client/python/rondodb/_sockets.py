"""TCP and TLS sockets, for blocking code and for asyncio. All their failures are an OSError."""

import asyncio
import os
import select
import socket
import ssl
import time
from contextlib import suppress
from typing import Any, Protocol, cast

MIN_TIMEOUT = 0.001  # with 0, a socket would not block at all

_RECEIVE_SIZE = 64 << 10
_SEND_SIZE = 256 << 10  # asyncio copies what the kernel does not take at once
# Nagle's algorithm would delay each write by 40 ms. Keep-alive probes let a watch notice a node
# that has lost power.
_TCP_OPTIONS = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 2, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 3}


class Socket(Protocol):
    """A connected socket. A wait that exceeds its timeout, in seconds, raises TimeoutError."""

    async def send(self, data: memoryview, timeout: float) -> int:
        """Send the beginning of data, and return how many bytes that was."""

    async def receive(self, timeout: float) -> bytes:
        """Return the next bytes, or b"" if the peer has closed the connection."""

    def is_quiet(self) -> bool:
        """Report whether it is open, and nothing waits to be received."""

    def interrupt(self) -> None:
        """End a receive in another thread or task. That one must still close the socket."""

    def close(self) -> None:
        """Close it without waiting, so that a cancelled task can do that too."""


def _tune(sock: Any) -> None:
    with suppress(OSError):  # the node may have closed the connection already
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_OPTIONS.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _is_readable(descriptor: int) -> bool:
    if not hasattr(select, "poll"):  # Windows; elsewhere, select fails for large descriptors
        return bool(select.select([descriptor], [], [], 0)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))


class BlockingSocket:
    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float) -> None:
        began = time.monotonic()
        self._socket = socket.create_connection((host, port), timeout)
        try:
            _tune(self._socket)
            if tls:
                self._socket.settimeout(max(began + timeout - time.monotonic(), MIN_TIMEOUT))
                secured = tls.wrap_socket(
                    self._socket, server_hostname=host, do_handshake_on_connect=False
                )
                self._socket = secured
                secured.do_handshake()
        except BaseException:
            self._socket.close()
            raise

    def __del__(self) -> None:
        # A client need not be closed, and a forked process drops the sockets of its parent.
        if hasattr(self, "_socket"):
            self.close()

    async def send(self, data: memoryview, timeout: float) -> int:
        self._set_timeout(timeout)
        return self._socket.send(data)

    async def receive(self, timeout: float) -> bytes:
        self._set_timeout(timeout)
        return self._socket.recv(_RECEIVE_SIZE)

    def _set_timeout(self, timeout: float) -> None:
        if self._socket.gettimeout() != timeout:  # it takes a system call
            self._socket.settimeout(timeout)

    def is_quiet(self) -> bool:
        return not _is_readable(self._socket.fileno())

    def interrupt(self) -> None:
        with suppress(OSError):  # it has been closed meanwhile
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()


class _Events(asyncio.Protocol):
    """Records what happens to a transport, and wakes the task that waits for it."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None
        self.received: list[bytes] = []
        self.is_congested = False
        self.is_closed = False
        self.error: Exception | None = None  # the reason why it is closed
        self._waiter: asyncio.Future[bool] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.is_closed:
            self.transport.abort()

    def data_received(self, data: bytes) -> None:
        if self.received and self.transport:
            self.transport.pause_reading()  # a slow consumer of a watch must not fill the memory
        self.received.append(data)
        self._wake()

    def pause_writing(self) -> None:
        self.is_congested = True

    def resume_writing(self) -> None:
        self.is_congested = False
        self._wake()

    def connection_lost(self, error: Exception | None) -> None:
        self.is_closed = True
        self.error = error
        self._wake()

    def close(self) -> None:
        if self.transport and not self.is_closed:
            with suppress(RuntimeError):  # its event loop is closed
                self.transport.abort()
        self.is_closed = True

    async def wait(self, loop: asyncio.AbstractEventLoop, timeout: float) -> None:
        """Wait for the next event. asyncio.timeout fails in a task that was once cancelled."""
        self._waiter = loop.create_future()
        timer = loop.call_later(timeout, self._wake, False)
        try:
            if not await self._waiter:
                raise TimeoutError("timed out")
        finally:
            timer.cancel()

    def _wake(self, is_in_time: bool = True) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(is_in_time)


class AsyncioSocket:
    _transport: asyncio.Transport  # once it is connected

    def __init__(self) -> None:
        self._events = _Events()
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()

    def __del__(self) -> None:
        # The event loop would keep the transport of a client that was dropped without close.
        if not self._events.is_closed and os.getpid() == self._pid:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._events.close)

    async def connect(
        self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float
    ) -> None:
        events = self._events
        connecting = self._loop.create_connection(lambda: events, host, port, ssl=tls)
        task = asyncio.create_task(connecting)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())  # or it is logged
        try:
            await asyncio.wait([task], timeout=timeout)
            if not task.done():
                raise TimeoutError("timed out")
            self._transport = task.result()[0]
            # TLS loses its socket one turn of the event loop before it reports that.
            sock = None if events.is_closed else self._transport.get_extra_info("socket")
            if sock is None:
                raise ConnectionResetError("the connection was closed")
        except BaseException:
            task.cancel()
            self.close()
            raise
        self._socket = sock
        _tune(sock)

    async def send(self, data: memoryview, timeout: float) -> int:
        events = self._events
        while events.is_congested and not events.is_closed:
            await events.wait(self._loop, timeout)
        if events.is_closed or self._transport.is_closing():
            raise BrokenPipeError("the connection was closed")
        part = data[:_SEND_SIZE]
        self._transport.write(part)
        return len(part)

    async def receive(self, timeout: float) -> bytes:
        events = self._events
        while not events.received and not events.is_closed:
            self._transport.resume_reading()
            await events.wait(self._loop, timeout)
        if not events.received and events.error:
            raise ConnectionError(str(events.error)) from events.error
        data = b"".join(events.received)
        events.received.clear()
        return data

    def is_quiet(self) -> bool:
        events = self._events
        if events.is_closed or events.received or self._transport.is_closing():
            return False
        # The event loop may not have run since the node closed the connection.
        descriptor = self._socket.fileno()
        return descriptor >= 0 and not _is_readable(descriptor)

    def interrupt(self) -> None:
        self.close()

    def close(self) -> None:
        self._events.close()
