"""Listings, and watches, which list all keys whenever they may have missed a change."""

import logging
import sys
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

from ._errors import InvalidArgumentError, RondoError, from_problem
from ._failover import NETWORK_ERRORS, Cluster, Reply, network_error
from ._model import NO_CONTEXT, ChangePage, Entry, Page
from ._session import Session
from ._wire import Document, Request, bucket_path, decode_entry, decode_key, decode_listed

_KEYS_PER_PAGE = 1000
_ENTRIES_PER_PAGE = 200

# These exceed a node's pages, so that a slow consumer reaches a token before it stalls the stream.
_MAX_PAGE_CHANGES = 5000
_MAX_PAGE_BYTES = 16 << 20


async def _fetch_page(
    cluster: Cluster, bucket: str, query: dict[str, Any], limit: int, cursor: str | None
) -> Document:
    parameters = query | {"limit": limit, "cursor": cursor}
    request = Request("GET", bucket_path(bucket), parameters, read_only=True)
    page = (await cluster.send(request, cluster.new_call())).document
    if "reverse" in query and "receipt" not in page:  # only ordered pages have a receipt
        raise InvalidArgumentError(
            "the keys are not one group: end the prefix with the bucket's group delimiter"
        )
    return page


async def read_page(
    cluster: Cluster, bucket: str, query: dict[str, Any], limit: int, cursor: str | None
) -> Page:
    """Return one page of a listing with values."""
    page = await _fetch_page(cluster, bucket, query, limit, cursor)
    entries = decode_listed(bucket, page["keys"])
    return Page(entries, page.get("cursor") or None, page.get("examined", 0))


async def entry_pages(
    cluster: Cluster, bucket: str, query: dict[str, Any], limit: int | None = None
) -> AsyncGenerator[list[Entry], None]:
    """Yield all pages of a listing with values."""
    left = sys.maxsize if limit is None else limit
    if left < 0:
        raise InvalidArgumentError("limit is negative: use None for no limit")
    cursor = None
    while left > 0:
        page = await read_page(cluster, bucket, query, min(left, _ENTRIES_PER_PAGE), cursor)
        left -= len(page.entries)
        yield page.entries
        if page.cursor is None:
            return
        cursor = page.cursor


async def key_pages(
    cluster: Cluster, bucket: str, query: dict[str, Any]
) -> AsyncGenerator[list[str], None]:
    """Yield all pages of a listing without values."""
    cursor = None
    while True:
        page = await _fetch_page(cluster, bucket, query, _KEYS_PER_PAGE, cursor)
        yield [key if type(key) is str else decode_key(key) for key in page["keys"]]
        cursor = page.get("cursor")
        if not cursor:
            return


async def count_keys(cluster: Cluster, bucket: str, query: dict[str, Any]) -> int:
    """Add up the counts of all parts of a listing."""
    total = 0
    cursor = None
    while True:
        parameters = query | {"count": True, "cursor": cursor}
        request = Request("GET", bucket_path(bucket), parameters, read_only=True)
        part = (await cluster.send(request, cluster.new_call())).document
        total += part["count"]
        cursor = part.get("cursor")
        if not cursor:
            return total


def log_watch_error(error: RondoError) -> None:
    logging.getLogger("rondodb").warning("watch failed; retrying: %s", error)


@dataclass
class _Reset:
    """Precedes a listing of all keys, which the next _Position completes."""

    reason: str


@dataclass
class _Position:
    """Follows all changes that precede the token."""

    token: str
    more: bool


_Item = Entry | _Reset | _Position


class Watcher:
    """One watch, across all its streams."""

    def __init__(
        self, cluster: Cluster, session: Session | None, bucket: str, query: dict[str, Any]
    ) -> None:
        self._cluster = cluster
        self._session = session
        self._bucket = bucket
        self._query = query
        self._listing_query = query | {"values": True}
        self._known: dict[str, int] = {}  # for each existing key, a hash of its last yielded state
        self._resume_token = ""  # without one, a stream begins with a reset
        self._reply: Reply | None = None  # of the latest stream
        self._is_stopped = False

    async def run(
        self, on_error: Callable[[RondoError], object], on_ready: Callable[[], object] | None
    ) -> AsyncGenerator[Entry, None]:
        """Yield the keys whose state differs from the one that was yielded last."""
        unlisted: set[str] = set()
        async with aclosing(self._items(on_error)) as items:
            async for item in items:
                if isinstance(item, _Reset):
                    unlisted = set(self._known)
                elif isinstance(item, Entry):
                    unlisted.discard(item.key)
                    if self._is_new(item):
                        yield item
                else:
                    while unlisted and not self._is_stopped:
                        key = unlisted.pop()
                        del self._known[key]
                        yield Entry(self._bucket, key, NO_CONTEXT)
                    if on_ready and not self._is_stopped:
                        await self._cluster.runtime.resolve(on_ready())
                        on_ready = None

    async def pages(
        self,
        token: str,
        on_error: Callable[[RondoError], object],
        on_reset: Callable[[str], object],
    ) -> AsyncGenerator[ChangePage, None]:
        """Yield all changes after a token."""
        self._resume_token = token
        if self._query["r"] == "local":  # the listing may reach another region than the token's
            self._listing_query["r"] = "each"
        changes: list[Entry] = []
        size = 0
        async with aclosing(self._items(on_error)) as items:
            async for item in items:
                is_full = len(changes) >= _MAX_PAGE_CHANGES or size >= _MAX_PAGE_BYTES
                if isinstance(item, _Reset):
                    token = ""  # after a crash, the old one must not resume a discarded copy
                    yield ChangePage([], token, more=True)
                    await self._cluster.runtime.resolve(on_reset(item.reason))
                elif isinstance(item, _Position):
                    token = item.token
                    yield ChangePage(changes, token, item.more)
                elif is_full:
                    yield ChangePage(changes, token, more=True)
                if is_full or not isinstance(item, Entry):
                    changes = []
                    size = 0
                if isinstance(item, Entry):
                    changes.append(item)
                    size += sum(len(version.data) for version in item.versions)

    async def _items(self, on_error: Callable[[RondoError], object]) -> AsyncGenerator[_Item, None]:
        """Follow until the stop. on_error runs here, where no retry loop catches its errors."""
        watches = self._cluster.pool().watches
        watches[self._stop] = self._session
        try:
            async with aclosing(self._follow()) as items:
                async for item in items:
                    if self._is_stopped:
                        return
                    if isinstance(item, RondoError):
                        await self._cluster.runtime.resolve(on_error(item))
                    else:
                        yield item
        finally:
            del watches[self._stop]

    def _stop(self) -> None:
        """End the watch, from any thread or task."""
        self._is_stopped = True
        if self._reply:
            self._reply.connection.interrupt()

    async def _follow(self) -> AsyncGenerator[_Item | RondoError, None]:
        """Open one stream after another, and yield their changes and temporary errors."""
        path = bucket_path(self._bucket, "watch")
        failures = 0  # streams that have ended since the last event
        listing_rejected = False  # and none has been completed since
        while not self._is_stopped:
            query = self._query | {"since": self._resume_token}
            request = Request("GET", path, query, read_only=True, streaming=True)
            last_error: RondoError | None = None
            try:
                reply = await self._cluster.send_round(request, self._cluster.new_call().deadline)
                self._reply = reply
                try:
                    async for event in self._events(request, reply):
                        is_reset = event.get("reset")
                        if is_reset:
                            async for item in self._list_all(event.get("reason", "")):
                                yield item
                            listing_rejected = False
                        if "key" in event:
                            yield decode_entry(self._bucket, decode_key(event["key"]), event)
                        if is_reset or "resume_token" in event:
                            self._resume_token = event.get("resume_token", "")
                            yield _Position(self._resume_token, event.get("more", False))
                        if "error" in event:  # the stream is blocked, and keeps trying
                            yield from_problem(event["error"], read_only=True)
                        failures = 0
                finally:
                    reply.connection.close()
            except RondoError as error:
                if not error.temporary:
                    raise
                last_error = error
                if isinstance(error, InvalidArgumentError) and not listing_rejected:
                    listing_rejected = True  # the next stream lists the new bucket
                # A broken stream is not worth a report until the other nodes have been tried.
                elif error.code != "no_answer" or failures >= len(self._cluster.nodes):
                    yield error
            await self._cluster.back_off(failures, last_error)
            failures += 1

    async def _events(self, request: Request, reply: Reply) -> AsyncGenerator[Document, None]:
        """Yield the events of one stream."""
        if self._is_stopped:  # before there was a stream to interrupt
            return
        try:
            async for event in reply.documents():
                yield event
        except NETWORK_ERRORS as error:
            if isinstance(error, ValueError):
                self._resume_token = ""  # reading all keys recovers the undecodable change
            self._leave(reply)
            raise network_error(reply.node, request, error) from error
        self._leave(reply)

    def _leave(self, reply: Reply) -> None:
        if not self._is_stopped:  # a node ends only streams that it cannot serve
            self._cluster.rotation.demote(reply.node)

    async def _list_all(self, reason: str) -> AsyncGenerator[_Item, None]:
        """Yield a reset, and all keys."""
        self._resume_token = ""
        yield _Reset(reason)
        try:
            async for page in entry_pages(self._cluster, self._bucket, self._listing_query):
                for found in page:
                    yield found
        except InvalidArgumentError as error:
            # The watch of the same keys was valid, so the bucket was dropped between two pages.
            error.temporary = True
            raise

    def _is_new(self, change: Entry) -> bool:
        """Record the state of a key, and report whether it differs from the last one."""
        previous = self._known.pop(change.key, None)
        if change.exists:
            # The context stays the same when a sibling expires.
            self._known[change.key] = hash((change.context, len(change.versions)))
        return self._known.get(change.key) != previous
