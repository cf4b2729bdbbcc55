"""Listings, and watches, which list all keys whenever they may have missed a change."""

import logging
import sys
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

from ._errors import InvalidArgumentError, RondoError
from ._failover import NETWORK_ERRORS, Cluster, Reply, network_error
from ._model import NO_CONTEXT, Object
from ._wire import Document, Request, bucket_path, decode_key, decode_object, parse

_KEYS_PER_PAGE = 1000
_OBJECTS_PER_PAGE = 200


async def paginate(
    cluster: Cluster, bucket: str, query: dict[str, Any], limit: int | None = None
) -> AsyncGenerator[Object, None]:
    """Yield the objects of a listing. Without the parameter "values", they have only keys."""
    left = sys.maxsize if limit is None else limit
    if left < 0:
        raise InvalidArgumentError("limit is negative: use None for no limit")
    has_values = "values" in query
    request = Request("GET", bucket_path(bucket), dict(query), read_only=True)
    while left > 0:
        request.query["limit"] = min(left, _OBJECTS_PER_PAGE if has_values else _KEYS_PER_PAGE)
        page = (await cluster.send(request)).document
        if "reverse" in query and "receipt" not in page:  # only ordered pages have a receipt
            raise InvalidArgumentError(
                "the keys are not one group: end the prefix with the bucket's group delimiter"
            )
        for entry in page["keys"]:
            if has_values:
                yield decode_object(bucket, decode_key(entry["key"]), entry)
            else:
                yield Object(bucket, decode_key(entry), "")
        if not page.get("cursor"):
            return
        left -= len(page["keys"])
        request.query["cursor"] = page["cursor"]


def log_watch_error(error: RondoError) -> None:
    logging.getLogger("rondo").warning("watch failed; retrying: %s", error)


class Watcher:
    """One watch, across all its streams."""

    def __init__(self, cluster: Cluster, bucket: str, query: dict[str, Any]) -> None:
        self._cluster = cluster
        self._bucket = bucket
        self._query = query
        self._known: dict[str, int] = {}  # for each existing key, a hash of its last yielded state
        self._resume_token = ""  # without one, a stream begins with a reset

    async def run(self, on_error: Callable[[RondoError], object]) -> AsyncGenerator[Object, None]:
        path = bucket_path(self._bucket, "watch")
        failures = 0  # streams that have ended since the last event
        while True:
            query = self._query | {"since": self._resume_token}
            request = Request("GET", path, query, read_only=True, streaming=True)
            try:
                reply = await self._cluster.send(request)
                # Only the outermost generator cleans up: asyncio may close all of them at once.
                async with aclosing(reply):
                    async for event in self._events(request, reply):
                        async for change in self._changes(event):
                            if self._is_new(change):
                                yield change
                        self._resume_token = event.get("resume_token", self._resume_token)
                        failures = 0
            except RondoError as error:
                if not error.temporary:
                    raise
                # A broken stream is not worth a report until the other nodes have been tried.
                if error.code != "no_answer" or failures >= len(self._cluster.nodes):
                    on_error(error)
            await self._cluster.back_off(failures, None)
            failures += 1

    async def _events(self, request: Request, reply: Reply) -> AsyncGenerator[Document, None]:
        """Yield the events of one stream, without an incomplete last line."""
        pending = bytearray()
        try:
            while part := await reply.connection.read():
                pending += part
                if b"\n" not in part:
                    continue
                *lines, pending = pending.split(b"\n")
                for line in lines:
                    if line.strip():
                        yield parse(bytes(line))
        except (*NETWORK_ERRORS, ValueError) as error:
            if isinstance(error, ValueError):
                self._resume_token = ""  # reading all keys recovers the undecodable change
            self._cluster.rotation.demote(reply.node)
            raise network_error(reply.node, request, error) from error
        self._cluster.rotation.demote(reply.node)  # a node ends only streams that it cannot serve

    async def _changes(self, event: Document) -> AsyncGenerator[Object, None]:
        """Yield the keys that may have changed according to an event."""
        if event.get("reset"):
            self._resume_token = ""
            missing = set(self._known)
            query = self._query | {"values": True}
            try:
                async for found in paginate(self._cluster, self._bucket, query):
                    missing.discard(found.key)
                    yield found
            except InvalidArgumentError as error:
                # The watch of the same keys was valid, so the bucket was dropped between two pages.
                error.temporary = True
                raise
            for key in missing:
                yield Object(self._bucket, key, NO_CONTEXT)
        if "key" in event:
            yield decode_object(self._bucket, decode_key(event["key"]), event)

    def _is_new(self, change: Object) -> bool:
        """Record the state of a key, and report whether it differs from the last one."""
        previous = self._known.pop(change.key, None)
        if change.exists:
            # The context stays the same when a sibling expires.
            self._known[change.key] = hash((change.context, len(change.versions)))
        return self._known.get(change.key) != previous
