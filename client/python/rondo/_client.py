"""The calls of the client. Client runs the same code with another Runtime."""

import base64
import copy
import inspect
import math
import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, TypeVar

from ._errors import (
    InvalidArgumentError,
    LockLostError,
    NotAppliedError,
    OutcomeUnknownError,
    PreconditionFailedError,
    RondoError,
    from_problem,
    is_deadline_refusal,
    result_expired,
)
from ._failover import MAX_TRIES, Cluster
from ._idempotency import SenderPool
from ._listing import Watcher, log_watch_error, paginate
from ._lock import AsyncLock, Streaks
from ._model import NO_CONTEXT, Duration, Key, Level, Object, TxnResult
from ._nodes import base_url, is_confidential
from ._operations import Get, Operation, Txn, encode_operation, is_write, replayed_result
from ._runtime import AsyncioRuntime, Runtime
from ._wire import (
    Document,
    Request,
    bucket_path,
    decode_object,
    encode_duration,
    encode_value,
    is_revision,
    key_request,
    key_text,
    seconds,
    set_header,
)

T = TypeVar("T")

# Within the class, "list" names a method.
Objects = list[Object]
BatchResults = list[Object | RondoError]

_MAX_BATCH = 1000


class AsyncClient:
    """A client for asyncio, which the tasks of one event loop can share. It connects on demand.

    Cancelling a write leaves its outcome unknown.

    Args:
        nodes: Addresses in the form "host", "host:port" or "https://host:port", as a list or
            separated by commas. The default port is 7070.
        timeout: The time that a node has for one request. The default is the node's.
        user, password: The credentials. Omit both for anonymous access.
        tls: The certificates to trust, in place of the system's. It makes HTTPS the default, and
            addresses with http:// are then refused.
        plain_http: Allows sending the password to other machines without TLS.
    """

    _runtime: Runtime = AsyncioRuntime()

    def __init__(
        self,
        nodes: str | Sequence[str] = "127.0.0.1",
        *,
        timeout: Duration | None = None,
        user: str | None = None,
        password: str | None = None,
        tls: ssl.SSLContext | None = None,
        plain_http: bool = False,
    ) -> None:
        # httpx would take False as permission to trust any certificate.
        if tls is not None and not isinstance(tls, ssl.SSLContext):
            raise InvalidArgumentError("tls must be an ssl.SSLContext, or None")
        addresses = nodes.split(",") if isinstance(nodes, str) else nodes
        urls = [base_url(address, "https" if tls else "http") for address in addresses]
        if not urls:
            raise InvalidArgumentError("nodes is empty: list at least one address")
        if tls and any(url.startswith("http:") for url in urls):
            raise InvalidArgumentError("tls is set, but an address is not encrypted: use https://")
        limit = None if timeout is None else seconds(timeout)
        if limit is not None and not 0 < limit < math.inf:
            raise InvalidArgumentError("timeout must be positive and finite, or None")

        headers = {"User-Agent": "rondo-python"}
        if user or password:
            headers["Authorization"] = _basic_authorization(user, password)
            if not plain_http and not all(map(is_confidential, urls)):
                raise InvalidArgumentError(
                    "the password would cross the network without encryption: use https://"
                )
        if tls is None:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            if any(url.startswith("https:") for url in urls):
                tls.load_default_certs()

        self._cluster = Cluster(self._runtime, urls, tls, headers, limit)
        self._senders = SenderPool(self._cluster)
        self._streaks: Streaks = {}
        self._contexts: dict[tuple[str, str], str] | None = None  # only in a session

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections, which sessions share. Calls in progress are not interrupted."""
        await self._cluster.disconnect()

    def session(self) -> "AsyncClient":
        """Return a client that carries each key's context from call to call.

        It reads its own writes at any level, and its writes replace only what it has seen. Calls
        for the same key must not overlap. It grows with each key, so use one per user or task.
        """
        session = copy.copy(self)
        session._contexts = {}
        return session

    async def get(
        self,
        bucket: str,
        key: Key,
        *,
        r: Level | None = None,
        sloppy: bool | None = None,
        context: str | None = None,
        full_receipt: bool = False,
    ) -> Object:
        """Read a key with all its versions. A missing key has none, which is not an error.

        Args:
            r: How many replicas must respond.
            sloppy: Whether fallback replicas may stand in for those that are down.
            context: Return a state at least as new as the result that had this context.
            full_receipt: Add each replica's result to the receipt.
        """
        request = key_request("GET", bucket, key, r=r, **_parameters(sloppy, full_receipt))
        set_header(request, "Rondo-Context", self._context(bucket, key, context))
        try:
            document = await self._send(request)
        except NotAppliedError as error:
            if error.code != "key_not_found":
                raise
            document = error.problem
        return self._remember(decode_object(bucket, key, document))

    async def put(
        self,
        bucket: str,
        key: Key,
        value: object,
        *,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        ttl: Duration | None = None,
        content_type: str | None = None,
        context: str | None = None,
        if_absent: bool = False,
        if_match: str | None = None,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> Object:
        """Write a value: bytes as they are, and anything else as JSON.

        Args:
            w, dw: How many replicas must acknowledge the write, and have it on disk.
            ttl: The time to live, at least 1 s. 0 means no expiry, and None the bucket's setting.
            content_type: If it is not JSON, a str is stored as text. By default, it is detected.
            context: Replace only the versions of the result that had this context.
            if_absent, if_match: In a linearizable bucket, raise PreconditionFailedError unless the
                key does not exist, or still has this context (any, for EXISTS). Both imply once.
            once: In a linearizable bucket, retry with an idempotency key.
            return_value: Return the resulting versions. See also ResultExpiredError.
        """
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("PUT", bucket, key, w=w, dw=dw, ttl=encode_duration(ttl), **query)
        set_header(request, "Content-Type", content_type)
        request.body = encode_value(value, content_type)
        return await self._write(bucket, key, request, context, if_absent, if_match, once)

    async def patch(
        self,
        bucket: str,
        key: Key,
        patch: dict[str, Any] | bytes,
        *,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        ttl: Duration | None = None,
        context: str | None = None,
        if_absent: bool = False,
        if_match: str | None = None,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> Object:
        """Change fields of a JSON object in a merge or linearizable bucket. See put for options.

        None removes a field, and {"$add": n} increments a counter. In a linearizable bucket,
        "$min" and "$max" next to "$add" limit the result, or OutOfBoundsError is raised.
        """
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("PATCH", bucket, key, w=w, dw=dw, ttl=encode_duration(ttl), **query)
        request.body = encode_value(patch)
        return await self._write(bucket, key, request, context, if_absent, if_match, once)

    async def delete(
        self,
        bucket: str,
        key: Key,
        *,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        context: str | None = None,
        if_match: str | None = None,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> Object:
        """Delete a key, if it exists. See put for options."""
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("DELETE", bucket, key, w=w, dw=dw, **query)
        return await self._write(bucket, key, request, context, False, if_match, once)

    async def update(
        self,
        bucket: str,
        key: Key,
        merge: Callable[[Object], object],
        *,
        r: Level | None = None,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        ttl: Duration | None = None,
        content_type: str | None = None,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> Object:
        """Read a key, and replace all its versions with what merge returns for it.

        In a linearizable bucket, this is a compare-and-set loop. merge is called again only if its
        result was certainly not applied. It must not be async or return None. If it raises an
        exception, nothing is written. See get and put for options.
        """
        tries = 0
        while True:
            try:
                current = await self.get(bucket, key, r=r, sloppy=sloppy)
            except NotAppliedError as error:
                tries += 1
                await self._back_off_or_raise(tries, error)
                continue
            value = merge(current)
            _reject_awaitable(value)
            if value is None:  # a forgotten return statement must not erase the value
                raise InvalidArgumentError('merge returned None: return the value, or b"null"')
            try:
                return await self.put(
                    bucket,
                    key,
                    value,
                    w=w,
                    dw=dw,
                    sloppy=sloppy,
                    ttl=ttl,
                    content_type=content_type,
                    context=current.context,
                    once=once,
                    return_value=return_value,
                    full_receipt=full_receipt,
                )
            except PreconditionFailedError as conflict:
                # Another client made progress, so a conflict does not use up a try.
                await self._cluster.back_off(tries, conflict)
            except NotAppliedError as refusal:
                tries += 1
                await self._back_off_or_raise(tries, refusal)

    async def list(
        self, bucket: str, prefix: Key = "", *, r: Level | None = None, sloppy: bool | None = None
    ) -> AsyncGenerator[str, None]:
        """Yield the keys that begin with prefix, in no particular order."""
        query = {"prefix": key_text(prefix) or None, "r": r, "sloppy": sloppy}
        async for found in paginate(self._cluster, bucket, query):
            yield found.key

    def group(
        self,
        bucket: str,
        prefix: Key,
        *,
        start: Key | None = None,
        end: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[Object, None]:
        """Yield the objects of one key group in order. The prefix must contain its delimiter.

        start is inclusive and end exclusive. Both apply to the part of the key after the prefix.
        """
        bounds = {"prefix": key_text(prefix), "from": start, "to": end, "reverse": reverse}
        query = {"values": True, "r": r, "sloppy": sloppy}
        return paginate(self._cluster, bucket, bounds | query, limit)

    def find(
        self,
        bucket: str,
        by: str,
        *equals: str | float,
        start: str | float | None = None,
        end: str | float | None = None,
        reverse: bool = False,
        limit: int | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[Object, None]:
        """Yield the objects that match a query on a secondary index, in its order.

        Args:
            by: The index, such as "email" or "city,since".
            equals: The values of its leading fields.
            start, end: An inclusive and an exclusive bound for the next field.
        """
        if any(value is None for value in equals):
            raise InvalidArgumentError("cannot find None: null fields are not indexed")
        bounds = {"by": by, "is": equals, "from": start, "to": end, "reverse": reverse}
        query = {"values": True, "r": r, "sloppy": sloppy}
        return paginate(self._cluster, bucket, bounds | query, limit)

    async def batch(
        self,
        bucket: str,
        operations: Iterable[Operation],
        *,
        r: Level | None = None,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        full_receipt: bool = False,
    ) -> BatchResults:
        """Run up to 1,000 operations on distinct keys, and return an Object or an error for each.

        It is not a transaction, so check every result. An error that is raised applies to all.
        """
        query = {"r": r, "w": w, "dw": dw} | _parameters(sloppy, full_receipt)
        wanted = list(operations)
        if not wanted:
            return []
        deadline = time.monotonic() + self._cluster.time_limit()
        results = await self._send_batch(bucket, wanted, query, deadline, omit_deadline=False)

        omit_deadline = any(map(is_deadline_refusal, results))
        for _ in range(len(self._cluster.nodes) - (0 if omit_deadline else 1)):
            failed = [i for i, result in enumerate(results) if _can_resend(result)]
            if not failed:
                break
            again = [wanted[i] for i in failed]
            try:
                retried = await self._send_batch(bucket, again, query, deadline, omit_deadline)
            except NotAppliedError:
                break  # the earlier errors still hold
            except OutcomeUnknownError as error:
                retried = [error if is_write(wanted[i]) else results[i] for i in failed]
            for i, result in zip(failed, retried):
                results[i] = result
            omit_deadline = False
        return results

    async def get_all(
        self,
        bucket: str,
        keys: Iterable[Key],
        *,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> Objects:
        """Read any number of keys in batches, and return them in order. Raise the first error."""
        if isinstance(keys, str):
            raise TypeError("keys is one string: pass a list of keys")
        names = [key_text(key) for key in keys]
        pending = list(dict.fromkeys(names))
        found = {}
        while part := pending[:_MAX_BATCH]:
            results = await self.batch(bucket, map(Get, part), r=r, sloppy=sloppy)
            has_progress = any(isinstance(result, Object) for result in results)
            for key, result in zip(part, results):
                if isinstance(result, Object):
                    found[key] = result
                elif result.code == "too_large" and has_progress:
                    pending.append(key)  # it did not fit in this response
                else:
                    raise result
            del pending[: len(part)]
        return [found[name] for name in names]

    async def commit(
        self, operations: Iterable[tuple[str, Operation]], *, return_value: bool = False
    ) -> TxnResult:
        """Run up to 100 pairs of a linearizable bucket and an operation as one transaction.

        Each context is a condition. The transaction is retried, and applied at most once. If a
        retry finds it committed, requested values are lost, and ResultExpiredError is raised.
        """
        steps = list(operations)
        request = self._txn_request(steps, return_value)
        document = await self._send(request, once=not request.read_only)
        txn = TxnResult([], document.get("revision"), document.get("replayed", False))
        if txn.replayed:
            document["results"] = [replayed_result(op, document["revision"]) for _, op in steps]
        for (bucket, operation), entry in zip(steps, document["results"], strict=True):
            result = decode_object(bucket, operation.key, entry)
            txn.results.append(result)
            # Here NO_CONTEXT also stands for a deleted key, so it does replace a revision.
            if self._contexts is not None and result.context:
                self._contexts[bucket, result.key] = result.context
        if txn.replayed and (return_value or any(isinstance(op, Get) for _, op in steps)):
            raise result_expired(txn)
        return txn

    async def transact(self, keys: Iterable[tuple[str, Key]], function: Callable[[Txn], T]) -> T:
        """Read (bucket, key) pairs at one instant, commit function's writes, and return its result.

        If one of the keys has changed meanwhile, function is called again, so it must have no side
        effects. It must not be async. If it raises an exception, nothing is written.
        """
        gets = list(dict.fromkeys((bucket, Get(key_text(key))) for bucket, key in keys))
        conflicts = 0
        while True:
            txn = Txn(await self._read_snapshot(gets) if gets else [])
            result = function(txn)
            txn._ended = True
            _reject_awaitable(result)
            if not any(map(is_write, txn._operations.values())):
                return result  # the read was a transaction itself
            try:
                await self.commit((bucket, op) for (bucket, _), op in txn._operations.items())
                return result
            except NotAppliedError as error:
                if not any(
                    failed["code"] == "precondition_failed" and failed["index"] < len(gets)
                    for failed in error.problem.get("failed", ())
                ):
                    raise  # a bound, or a session's condition on another key, would only fail again
                conflicts += 1
                await self._cluster.back_off(conflicts, error)

    def watch(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        r: Level | None = None,
        on_error: Callable[[RondoError], object] = log_watch_error,
    ) -> AsyncGenerator[Object, None]:
        """Yield all keys that begin with prefix, and then each one when it changes or is deleted.

        Changes may be coalesced, but the final state of a key always arrives, even if nodes fail.
        While no node can serve the watch, it calls on_error and retries. Raise there to end it.
        """
        query = {"prefix": key_text(prefix) or None, "r": r}
        return Watcher(self._cluster, bucket, query).run(on_error)

    @asynccontextmanager
    async def lock(
        self,
        bucket: str,
        key: Key,
        value: object = b"",
        *,
        ttl: Duration = 30,
        wait: Duration = math.inf,
    ) -> AsyncIterator[AsyncLock]:
        """Hold and renew a lock in a linearizable bucket for the duration of a with block.

        The end of the block raises LockLostError if another client may have held the lock.

        Args:
            value: Tells others who holds the lock.
            ttl: How long the lock outlives a holder that has died, at least 1 s.
            wait: When to stop trying and raise TimeoutError. With 0, there is one try. Prefer it
                to canceling the task, which can leave the lock taken until its ttl has passed.
        """
        if seconds(ttl) < 1:
            raise InvalidArgumentError("the ttl of a lock must be at least 1 s")
        name = (bucket, key_text(key))
        data = encode_value(value)
        with self._senders.borrow() as sender:
            lock = AsyncLock(self._cluster, sender, self._streaks, name, data, seconds(ttl))
            await lock._acquire(seconds(wait))
            try:
                yield lock
            except BaseException as error:
                try:
                    await lock._release()
                except LockLostError as lost:
                    error.add_note(str(lost))  # it must not replace a cancellation, for example
                raise
            await lock._release()

    def _context(self, bucket: str, key: Key, explicit: str | None) -> str | None:
        if explicit is not None or self._contexts is None:
            return explicit
        return self._contexts.get((bucket, key_text(key)))

    def _remember(self, result: Object) -> Object:
        if self._contexts is None:
            return result
        name = (result.bucket, result.key)
        if result.context != NO_CONTEXT or name not in self._contexts:  # any other covers more
            self._contexts[name] = result.context
        return result

    async def _send(self, request: Request, *, once: bool = False) -> Document:
        if not once:
            return (await self._cluster.send(request)).document
        with self._senders.borrow() as sender:
            return await sender.send(request)

    async def _write(
        self,
        bucket: str,
        key: Key,
        request: Request,
        context: str | None,
        if_absent: bool,
        if_match: str | None,
        once: bool,
    ) -> Object:
        is_conditional = if_absent or if_match is not None
        if not is_conditional:
            context = self._context(bucket, key, context)
        set_header(request, "Rondo-Context", context)
        set_header(request, "If-None-Match", "*" if if_absent else None)
        set_header(request, "If-Match", None if if_match is None else f'"{if_match}"')
        if is_revision(context) or is_revision(if_match):
            request.requires_revision = (0,)

        document = await self._send(request, once=once or is_conditional or is_revision(context))
        result = self._remember(decode_object(bucket, key, document))
        if document.get("result_expired"):
            raise result_expired(result)
        return result

    async def _back_off_or_raise(self, tries: int, error: RondoError) -> None:
        if tries >= MAX_TRIES or not (error.temporary or error.code == "too_many_siblings"):
            raise error
        await self._cluster.back_off(tries, error)

    async def _send_batch(
        self,
        bucket: str,
        operations: Sequence[Operation],
        query: dict[str, Any],
        deadline: float,
        omit_deadline: bool,
    ) -> BatchResults:
        request = Request("POST", bucket_path(bucket), query, omit_deadline=omit_deadline)
        request.read_only = not any(map(is_write, operations))
        request.body = encode_value(
            [encode_operation(op, self._context(bucket, op.key, op.context)) for op in operations]
        )
        reply = await self._cluster.send(request, deadline)
        results: BatchResults = []
        for operation, entry in zip(operations, reply.document["results"], strict=True):
            if entry["status"] == 200 or entry.get("code") == "key_not_found":
                results.append(self._remember(decode_object(bucket, operation.key, entry)))
            else:
                results.append(from_problem(entry, read_only=not is_write(operation)))
            if entry["status"] >= 500:  # a partitioned node answers the batch itself with 200
                self._cluster.rotation.demote(reply.node)
        return results

    def _txn_request(self, steps: Sequence[tuple[str, Operation]], return_value: bool) -> Request:
        request = Request("POST", "/v1/txn", _parameters(return_value=return_value), read_only=True)
        encoded = []
        for position, (bucket, operation) in enumerate(steps):
            context = operation.context
            if is_write(operation):
                request.read_only = False
                context = self._context(bucket, operation.key, context)
            if is_revision(context):
                request.requires_revision += (position,)
            encoded.append(encode_operation(operation, context, bucket))
        request.body = encode_value(encoded)
        return request

    async def _read_snapshot(self, gets: Sequence[tuple[str, Get]]) -> Objects:
        tries = 0
        while True:
            tries += 1
            try:
                return (await self.commit(gets)).results
            except NotAppliedError as error:
                await self._back_off_or_raise(tries, error)


def _basic_authorization(user: str | None, password: str | None) -> str:
    if not user or not password:
        raise InvalidArgumentError("set both user and password, or neither")
    if ":" in user:
        raise InvalidArgumentError("a user name must not contain a colon")
    if "\n" in password or "\r" in password:
        raise InvalidArgumentError("the password has a line break: if it is from a file, strip it")
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def _parameters(
    sloppy: bool | None = None, full_receipt: bool = False, return_value: bool = False
) -> dict[str, Any]:
    return {
        "sloppy": sloppy,
        "receipt": "full" if full_receipt else None,
        "return": "value" if return_value else None,
    }


def _can_resend(result: Object | RondoError) -> bool:
    return isinstance(result, NotAppliedError) and result.status >= 500


def _reject_awaitable(result: object) -> None:
    """Async work would run too late or never, and its transaction would seem to have succeeded."""
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):
        raise TypeError("the function must not be async")
