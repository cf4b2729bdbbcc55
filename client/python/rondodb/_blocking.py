"""The synchronous client, which runs the coroutines of AsyncClient on the calling thread."""

import copy
import inspect
import math
import os
import ssl
import sys
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Generator,
    Iterable,
    Iterator,
    Sequence,
)
from contextlib import ExitStack, contextmanager
from typing import Any, Concatenate, ParamSpec, TypeVar

from ._client import DEFAULT_MAX_IN_FLIGHT, AsyncClient
from ._lock import AsyncLock
from ._model import Duration, Key
from ._operations import Txn
from ._runtime import BlockingRuntime, Runtime, run_blocking

P = ParamSpec("P")
T = TypeVar("T")


class _Core(AsyncClient):
    _runtime: Runtime = BlockingRuntime()

    def _flatten(self, pages: Any) -> Any:
        return pages  # _iterate_pages does that in a fraction of the time


@contextmanager
def _hidden_from_event_loop() -> Iterator[None]:
    """Keep a running event loop from adopting async generators, which it would close at its end."""
    hooks = sys.get_asyncgen_hooks()
    if hooks.firstiter is None:
        yield  # under gevent, restoring nothing could undo the hooks of another greenlet
        return
    try:
        sys.set_asyncgen_hooks(None, None)
        yield
    finally:
        sys.set_asyncgen_hooks(*hooks)


def _describe_like(wrapper: Any, method: Callable[..., object]) -> None:
    # With the __wrapped__ of functools.wraps, unittest.mock would take the wrapper for async.
    wrapper.__name__ = method.__name__
    wrapper.__qualname__ = f"Client.{method.__name__}"
    wrapper.__doc__ = method.__doc__
    wrapper.__signature__ = inspect.signature(method)


def _call(
    method: Callable[Concatenate[AsyncClient, P], Awaitable[T]],
) -> Callable[Concatenate["Client", P], T]:
    """Return the blocking form of a method, with the same parameters and documentation."""

    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run_blocking(method(self._core, *args, **kwargs))

    _describe_like(call, method)
    return call


def _iterate(
    method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate["Client", P], Generator[T, None, None]]:
    """Like _call, for a method that returns a generator."""

    def iterate(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        items = method(self._core, *args, **kwargs)
        try:
            while True:
                if sys.get_asyncgen_hooks().firstiter is None:
                    yield run_blocking(anext(items))
                    continue
                with _hidden_from_event_loop():
                    item = run_blocking(anext(items))
                yield item
        except StopAsyncIteration:
            return
        finally:
            run_blocking(items.aclose())

    _describe_like(iterate, method)
    return iterate


def _iterate_pages(
    method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate["Client", P], Generator[T, None, None]]:
    """Like _iterate, for a method that returns the result of _flatten."""
    pages: Callable[..., Iterator[Any]] = _iterate(method)

    def iterate(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        for page in pages(self, *args, **kwargs):
            yield from page

    _describe_like(iterate, method)
    return iterate


class Lock:
    """A lock that Client.lock has acquired. See AsyncLock for its fencing token."""

    def __init__(self, lock: AsyncLock) -> None:
        self.token = lock.token
        self._lock = lock

    @property
    def lost(self) -> bool:
        """Whether another client may hold the lock by now, which is also so after its release."""
        return self._lock.lost

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the lock is lost or released. Return False if timeout seconds pass first."""
        return run_blocking(self._lock.wait_lost(timeout))


class Client:
    """A synchronous client, for threads, greenlets and forked processes. See AsyncClient."""

    def __init__(
        self,
        nodes: str | Sequence[str] = "127.0.0.1",
        *,
        timeout: Duration | None = None,
        max_in_flight: int = DEFAULT_MAX_IN_FLIGHT,
        user: str | None = None,
        password: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | None = None,
        plain_http: bool = False,
        json_default: Callable[[Any], object] | None = None,
    ) -> None:
        self._core: AsyncClient = _Core(
            nodes,
            timeout=timeout,
            max_in_flight=max_in_flight,
            user=user,
            password=password,
            ca_file=ca_file,
            tls=tls,
            plain_http=plain_http,
            json_default=json_default,
        )

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    close = _call(AsyncClient.close)
    get = _call(AsyncClient.get)
    put = _call(AsyncClient.put)
    patch = _call(AsyncClient.patch)
    delete = _call(AsyncClient.delete)
    update = _call(AsyncClient.update)
    batch = _call(AsyncClient.batch)
    get_all = _call(AsyncClient.get_all)
    commit = _call(AsyncClient.commit)
    list = _iterate_pages(AsyncClient.list)
    scan = _iterate_pages(AsyncClient.scan)
    group = _iterate_pages(AsyncClient.group)
    find = _iterate_pages(AsyncClient.find)
    count = _call(AsyncClient.count)
    list_page = _call(AsyncClient.list_page)
    group_page = _call(AsyncClient.group_page)
    find_page = _call(AsyncClient.find_page)
    history = _iterate_pages(AsyncClient.history)
    list_changed = _iterate_pages(AsyncClient.list_changed)
    erase = _call(AsyncClient.erase)
    undo = _call(AsyncClient.undo)
    watch = _iterate(AsyncClient.watch)
    changes = _iterate(AsyncClient.changes)
    configure_bucket = _call(AsyncClient.configure_bucket)
    drop_index = _call(AsyncClient.drop_index)
    drop_bucket = _call(AsyncClient.drop_bucket)
    delete_prefix = _call(AsyncClient.delete_prefix)

    def session(self) -> "Client":
        """Return a client that carries contexts from call to call. See AsyncClient.session."""
        session = copy.copy(self)
        session._core = self._core.session()
        return session

    def transact(self, keys: Iterable[tuple[str, Key]], function: Callable[[Txn], T]) -> T:
        """Read, modify and write several keys atomically. See AsyncClient.transact."""
        return run_blocking(self._core.transact(keys, function))

    @contextmanager
    def lock(
        self,
        bucket: str,
        key: Key,
        value: object = b"",
        *,
        ttl: Duration = 30,
        wait: Duration = math.inf,
    ) -> Iterator[Lock]:
        """Hold a lock in a with block, and renew it in a thread. See AsyncClient.lock."""
        manager = self._core.lock(bucket, key, value, ttl=ttl, wait=wait)
        with _hidden_from_event_loop():
            lock = run_blocking(manager.__aenter__())
        with ExitStack() as stack:
            stack.push(lambda *exception: run_blocking(manager.__aexit__(*exception)))
            yield Lock(lock)
