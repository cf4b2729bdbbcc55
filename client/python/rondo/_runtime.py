"""All that differs between blocking and asyncio code.

The client's logic is written once, as coroutines that wait only through a Runtime. Those of
BlockingRuntime block instead of suspending, so run_blocking can run them without an event loop.
"""

import asyncio
import socket
import ssl
import threading
import time
from collections.abc import Awaitable, Coroutine
from contextlib import suppress
from typing import Any, Protocol, TypeVar, cast

import httpx

T = TypeVar("T")

_LIMITS = httpx.Limits(max_connections=1, keepalive_expiry=90)
_CANCEL_INTERVAL = 0.05  # seconds until a task that has ignored its cancellation gets another

# Older versions of httpx leave Nagle's algorithm on, which delays each write by 40 ms. Keep-alive
# probes let a watch notice a node that has lost power.
_TCP_OPTIONS = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 2, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 3}


class Connection(Protocol):
    """Carries one request at a time, and connects when needed.

    The client pools these itself, because httpx cannot replace connections while others are in use.
    """

    async def send(self, request: httpx.Request) -> httpx.Response:
        """Return once the response's headers have arrived."""

    async def read(self) -> bytes:
        """Return the next part of the response's body, or b"" at its end."""

    async def close(self) -> None:
        """Close the socket, which also cancels a request."""


class Event(Protocol):
    def set(self) -> None:
        """Wake all current and future waiters."""

    async def wait(self, timeout: float | None) -> bool:
        """Return False if the timeout passes first."""


class Runtime(Protocol):
    def connection(self, tls: ssl.SSLContext) -> Connection:
        """Return a connection that is not open yet."""

    def event(self) -> Event:
        """Return an event that is not set."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> object:
        """Run work in the background. The caller must keep a reference to the result."""

    async def sleep(self, seconds: float) -> None:
        """Wait for a duration that is not negative."""


def run_blocking(work: Awaitable[T]) -> T:
    """Run a coroutine that uses BlockingRuntime."""
    try:
        next(work.__await__())
    except StopIteration as finished:
        return cast(T, finished.value)
    raise TypeError("Client cannot wait for a coroutine: use AsyncClient")


def _tune_socket(response: httpx.Response, tuned: object) -> object:
    """Set the options of a response's network stream, unless that is `tuned`, and return it."""
    stream = response.extensions["network_stream"]
    if stream is tuned:
        return stream
    sock = stream.get_extra_info("socket")
    with suppress(OSError):  # the node may have closed the connection after its response
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_OPTIONS.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
    return stream


class _BlockingConnection:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)
        self._tuned: object = None

    async def send(self, request: httpx.Request) -> httpx.Response:
        response = self._transport.handle_request(request)
        self._tuned = _tune_socket(response, self._tuned)
        self._body = response.iter_raw()
        return response

    async def read(self) -> bytes:
        return next(self._body, b"")

    async def close(self) -> None:
        self._transport.close()


class _BlockingEvent:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float | None) -> bool:
        return self._event.wait(timeout)


class BlockingRuntime:
    def connection(self, tls: ssl.SSLContext) -> Connection:
        return _BlockingConnection(tls)

    def event(self) -> Event:
        return _BlockingEvent()

    def spawn(self, work: Coroutine[Any, Any, None]) -> object:
        thread = threading.Thread(target=run_blocking, args=(work,), name="rondo", daemon=True)
        thread.start()
        return thread

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


async def _report_failed_handshake(event: str, info: dict[str, Any]) -> None:
    """Older versions of httpx pass on these errors without saying that nothing was sent."""
    if event == "connection.start_tls.failed" and isinstance(info["exception"], Exception):
        raise httpx.ConnectError(f"TLS handshake failed: {info['exception']}")


async def _run_in_own_task(work: Coroutine[Any, Any, T]) -> T:
    """Protect the caller from older versions of anyio, which cancel the task that connects.

    That breaks asyncio.timeout in the task, and swallows a real cancellation at the same moment.
    """
    task = asyncio.create_task(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        while task.cancel():
            await asyncio.wait([task], timeout=_CANCEL_INTERVAL)
        if not task.cancelled():
            task.exception()  # otherwise asyncio would log it
        raise


class _AsyncioConnection:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self._tuned: object = None

    async def send(self, request: httpx.Request) -> httpx.Response:
        if request.url.scheme == "https":
            request.extensions = {**request.extensions, "trace": _report_failed_handshake}
        response = await _run_in_own_task(self._transport.handle_async_request(request))
        self._tuned = _tune_socket(response, self._tuned)
        self._body = response.aiter_raw()
        return response

    async def read(self) -> bytes:
        return await anext(self._body, b"")

    async def close(self) -> None:
        await self._transport.aclose()


class _AsyncioEvent:
    def __init__(self) -> None:
        self._event = asyncio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float | None) -> bool:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._event.wait(), timeout)
        return self._event.is_set()


class AsyncioRuntime:
    def connection(self, tls: ssl.SSLContext) -> Connection:
        return _AsyncioConnection(tls)

    def event(self) -> Event:
        return _AsyncioEvent()

    def spawn(self, work: Coroutine[Any, Any, None]) -> object:
        return asyncio.create_task(work)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
