"""All that differs between blocking and asyncio code.

The client's logic is written once, as coroutines that wait only through a Runtime. Those of
BlockingRuntime block instead of suspending, so run_blocking can run them without an event loop.
"""

import asyncio
import inspect
import math
import socket
import ssl
import sys
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Protocol, TypeVar, cast

import httpx

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, None]]

_LIMITS = httpx.Limits(max_connections=1, keepalive_expiry=90)
_CANCEL_INTERVAL = 0.05  # seconds until a task that has ignored its cancellation gets another
_CONNECT_GRACE = 1.0  # seconds for which an abandoned attempt to connect may continue
_MIN_TIMEOUT = 0.001  # with 0, a socket would not block at all

# Older versions of httpx leave Nagle's algorithm on, which delays each write by 40 ms. Keep-alive
# probes let a watch notice a node that has lost power.
_TCP_OPTIONS = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 2, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 3}


class Connection(Protocol):
    """Carries one request at a time, and connects when needed.

    The client pools these itself, because httpx cannot replace connections while others are in use.
    """

    async def send(self, request: httpx.Request, deadline: float) -> httpx.Response:
        """Return once the response's headers have arrived."""

    async def read(self, deadline: float = math.inf) -> bytes:
        """Return the next part of the response's body, or b"" at its end."""

    def interrupt(self) -> None:
        """Make a read in another thread or task fail. That one must still close the connection."""

    def close(self) -> None:
        """Close the socket, which also cancels a request. A cancelled task can still do that."""


class Event(Protocol):
    def set(self) -> None:
        """Wake all current and future waiters."""

    async def wait(self, timeout: float | None) -> bool:
        """Return False if the timeout passes first."""


class Runtime(Protocol):
    def loop(self) -> asyncio.AbstractEventLoop | None:
        """Return the event loop to which new connections and events belong."""

    def connection(self, tls: ssl.SSLContext, clean_up: Callable[[Work], Event]) -> Connection:
        """Return a connection that is not open yet. It may use clean_up to close itself."""

    def event(self) -> Event:
        """Return an event that is not set."""

    def spawn(self, work: Work, on_done: Callable[[], None]) -> None:
        """Run work in the background. It may be interrupted once, and is then called again."""

    def at_shutdown(self, method: Work) -> object:
        """Call a bound method when the event loop shuts down, if the result is still referenced."""

    async def sleep(self, seconds: float) -> None:
        """Wait for a duration that is not negative."""

    async def resolve(self, result: Awaitable[T] | T) -> T:
        """Return the result of one of the application's functions, which may be async."""


def run_blocking(work: Awaitable[T]) -> T:
    """Run a coroutine that uses BlockingRuntime."""
    try:
        next(work.__await__())
    except StopIteration as finished:
        return cast(T, finished.value)
    raise TypeError("Client cannot wait for a coroutine: use AsyncClient")


def _tune_socket(stream: Any) -> None:
    """Set the options of a new network stream of httpcore."""
    sock = stream.get_extra_info("socket")
    with suppress(OSError):  # the node may have closed the connection already
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_OPTIONS.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class _BlockingConnection:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)
        self._stream: Any = None

    async def send(self, request: httpx.Request, deadline: float) -> httpx.Response:
        self._deadline = deadline
        self._timeouts: dict[str, float] = request.extensions["timeout"]
        request.extensions = {**request.extensions, "trace": self._trace}
        response = self._transport.handle_request(request)
        self._body = response.iter_raw()
        return response

    async def read(self, deadline: float = math.inf) -> bytes:
        self._deadline = deadline
        return next(self._body, b"")

    def interrupt(self) -> None:
        with suppress(OSError):  # it has been closed meanwhile
            self._stream.get_extra_info("socket").shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._transport.close()
        if self._stream:
            self._stream.close()  # httpx knows a socket only after its TLS handshake

    def _trace(self, event: str, info: dict[str, Any]) -> None:
        if event == "connection.connect_tcp.complete":
            self._stream = info["return_value"]
            _tune_socket(self._stream)
        elif event == "connection.start_tls.complete":
            self._stream = info["return_value"]
        elif event.endswith(".started"):
            # httpx has a timeout for each step, but none for all of them together.
            left = max(self._deadline - time.monotonic(), _MIN_TIMEOUT)
            for name, timeout in self._timeouts.items():
                self._timeouts[name] = min(timeout, left)


class _BlockingEvent:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, timeout: float | None) -> bool:
        return self._event.wait(None if timeout is None else min(timeout, threading.TIMEOUT_MAX))


class BlockingRuntime:
    def loop(self) -> None:
        return None

    def connection(self, tls: ssl.SSLContext, clean_up: Callable[[Work], Event]) -> Connection:
        return _BlockingConnection(tls)

    def event(self) -> Event:
        return _BlockingEvent()

    def spawn(self, work: Work, on_done: Callable[[], None]) -> None:
        def run() -> None:
            try:
                run_blocking(work())
            finally:
                on_done()

        if sys.is_finalizing():
            # A generator may still hold a lock. No thread can run any more, and start would hang.
            on_done()
            return
        threading.Thread(target=run, name="rondodb", daemon=True).start()

    def at_shutdown(self, method: Work) -> object:
        return None

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def resolve(self, result: Awaitable[T] | T) -> T:
        # Async work would run too late or never, and its transaction would seem to have succeeded.
        if inspect.iscoroutine(result):
            result.close()
        if inspect.isawaitable(result):
            raise TypeError("Client cannot wait for an async function: use AsyncClient")
        return cast(T, result)


class _AsyncioConnection:
    """Runs httpx in tasks of its own.

    In a cancelled scope of anyio, every await fails, including those with which httpx would close
    its socket. Older versions of anyio also cancel the task that connects, which would break
    asyncio.timeout in the caller's.
    """

    def __init__(self, tls: ssl.SSLContext, clean_up: Callable[[Work], Event]) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self._clean_up = clean_up
        self._task: asyncio.Task[Any] | None = None
        self._stream: Any = None  # below TLS
        self._has_sent = False
        self._is_closed = False

    async def send(self, request: httpx.Request, deadline: float) -> httpx.Response:
        self._has_sent = False
        request.extensions = {**request.extensions, "trace": self._trace}
        response = await self._run(lambda: self._transport.handle_async_request(request), deadline)
        self._body = response.aiter_raw()
        return response

    async def read(self, deadline: float = math.inf) -> bytes:
        return await self._run(self._next_part, deadline)

    def interrupt(self) -> None:
        self.close()

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._clean_up(self._close)

    async def _next_part(self) -> bytes:
        return await anext(self._body, b"")

    async def _run(self, work: Callable[[], Coroutine[Any, Any, T]], deadline: float) -> T:
        if self._is_closed:
            raise httpx.ReadError("the connection was closed")
        task = asyncio.create_task(work())
        self._task = task
        timeout = None if deadline == math.inf else deadline - time.monotonic()
        await asyncio.wait([task], timeout=timeout)
        if not task.done():
            self.close()
            raise (httpx.ReadTimeout if self._has_sent else httpx.ConnectTimeout)("timed out")
        if task.cancelled():
            raise httpx.ReadError("the connection was closed")
        return task.result()

    async def _trace(self, event: str, info: dict[str, Any]) -> None:
        if event == "connection.connect_tcp.complete":
            self._stream = info["return_value"]
            _tune_socket(self._stream)
        elif event == "connection.start_tls.failed" and isinstance(info["exception"], Exception):
            # Older versions of httpx pass on these errors without saying that nothing was sent.
            raise httpx.ConnectError(f"TLS handshake failed: {info['exception']}")
        elif event in ("connection.start_tls.started", "http11.send_request_headers.started"):
            if self._is_closed:  # the caller may have been told that nothing was sent
                raise httpx.ConnectError("the connection was closed")
            self._has_sent = event.startswith("http11.")

    async def _close(self) -> None:
        if task := self._task:
            if self._stream is None:
                # anyio drops its socket if it is cancelled just when it has connected.
                await asyncio.wait([task], timeout=_CONNECT_GRACE)
            while task.cancel():
                await asyncio.wait([task], timeout=_CANCEL_INTERVAL)
            if not task.cancelled():
                task.exception()  # otherwise asyncio would log it
        await self._transport.aclose()
        if self._stream:
            await self._stream.aclose()  # httpx knows a socket only after its TLS handshake


class _AsyncioEvent:
    """Avoids asyncio.wait_for, which can lose a cancellation before Python 3.12."""

    def __init__(self) -> None:
        self._future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def set(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def wait(self, timeout: float | None) -> bool:
        if not self._future.done():
            await asyncio.wait([self._future], timeout=timeout)
        return self._future.done()


class AsyncioRuntime:
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()  # event loops keep only weak references

    def loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def connection(self, tls: ssl.SSLContext, clean_up: Callable[[Work], Event]) -> Connection:
        return _AsyncioConnection(tls, clean_up)

    def event(self) -> Event:
        return _AsyncioEvent()

    def spawn(self, work: Work, on_done: Callable[[], None]) -> None:
        def restart_if_cancelled(task: asyncio.Task[None]) -> None:
            # asyncio.run cancels all tasks at its end, but locks must still be released.
            if task.cancelled():
                self._start(work).add_done_callback(lambda _: on_done())
            else:
                on_done()

        self._start(work).add_done_callback(restart_if_cancelled)

    def at_shutdown(self, method: Work) -> object:
        # An event loop closes its async generators when it shuts down, and offers no other hook.
        # The garbage collector does so too, and must not revive sockets that it has closed.
        reference = weakref.WeakMethod(method)

        async def hook() -> AsyncGenerator[None, None]:
            try:
                yield
            finally:
                if alive := reference():
                    await alive()

        generator = hook()
        run_blocking(anext(generator))
        return generator

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def resolve(self, result: Awaitable[T] | T) -> T:
        return cast(T, await result if inspect.isawaitable(result) else result)

    def _start(self, work: Work) -> asyncio.Task[None]:
        task = asyncio.create_task(work())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task
