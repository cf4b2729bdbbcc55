"""All that differs between blocking and asyncio code.

The client's logic is written once, as coroutines that wait only through a Runtime. Those of
BlockingRuntime block instead of suspending, so run_blocking can run them without an event loop.
"""

import asyncio
import inspect
import ssl
import sys
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from typing import Any, Protocol, TypeVar, cast

from ._sockets import AsyncioSocket, BlockingSocket, Socket

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, None]]


class Event(Protocol):
    def set(self) -> None:
        """Wake all current and future waiters."""

    async def wait(self, timeout: float | None) -> bool:
        """Return False if the timeout passes first."""


class Runtime(Protocol):
    def loop(self) -> asyncio.AbstractEventLoop | None:
        """Return the event loop to which new connections and events belong."""

    async def connect(
        self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float
    ) -> Socket:
        """Open a connection, with TLS if there is a context."""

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

    async def connect(
        self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float
    ) -> Socket:
        return BlockingSocket(host, port, tls, timeout)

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

    async def connect(
        self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float
    ) -> Socket:
        socket = AsyncioSocket()
        await socket.connect(host, port, tls, timeout)
        return socket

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
