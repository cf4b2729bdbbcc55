"""The calls of the client. Client runs the same code with another Runtime."""

import asyncio
import base64
import copy
import json
import math
import os
import ssl
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Sequence,
)
from contextlib import asynccontextmanager
from typing import Any, Literal, TypeVar, overload

from ._errors import (
    InvalidArgumentError,
    LockLostError,
    NotAppliedError,
    OutcomeUnknownError,
    PreconditionFailedError,
    RondoError,
    from_problem,
    is_deadline_refusal,
    is_overload_refusal,
    result_expired,
)
from ._failover import MAX_TRIES, NETWORK_ERRORS, Cluster, is_callers_timeout, network_error
from ._history import encode_time, past_versions, run_job
from ._idempotency import SenderPool
from ._limiter import Call
from ._listing import Watcher, count_keys, entry_pages, key_pages, log_watch_error, read_page
from ._lock import AsyncLock, Streaks
from ._model import (
    EXISTS,
    NO_CONTEXT,
    UNSET,
    ChangePage,
    Duration,
    Entry,
    Key,
    Level,
    Moment,
    Page,
    PastVersion,
    TxnResult,
    Unset,
    Where,
    WriteResult,
    for_rewrite,
)
from ._nodes import base_url, is_confidential
from ._operations import (
    Delete,
    Get,
    Operation,
    Patch,
    Txn,
    decode_result,
    encode_operation,
    is_write,
    replayed_result,
)
from ._runtime import AsyncioRuntime, Runtime
from ._session import Session
from ._tls import Trust
from ._values import ValueEncoder
from ._version import VERSION
from ._wire import (
    Document,
    Request,
    bucket_path,
    condition,
    decode_entry,
    decode_write,
    encode_duration,
    encode_fields,
    encode_json,
    encode_key,
    encode_ttl,
    is_revision,
    key_request,
    key_text,
    seconds,
    set_header,
)

T = TypeVar("T")

# Within the class, "list" names a method.
Entries = list[Entry]
BatchResults = list[Entry | WriteResult | RondoError]

DEFAULT_MAX_IN_FLIGHT = 64
_MAX_BATCH = 1000


class AsyncClient:
    """A client for asyncio. It connects on demand, in each event loop and process that uses it.

    Cancelling a write leaves its outcome unknown.

    Args:
        nodes: Addresses in the form "host", "host:port" or "https://host:port", as a list or
            separated by commas. The default port is 7070.
        timeout: Limits each call, with all its retries and its wait for max_in_flight. The default
            is 15 s, which do not run while the call is in a queue that moves.
        max_in_flight: Limits the concurrent requests. Further calls wait. Watches do not count,
            and the renewals and long polls of locks each have a limit of the same size.
            Bodies above 160 KiB also share 10 MiB, or more if max_in_flight exceeds 64.
        user, password: The credentials. The password alone is enough.
        ca_file: The certificates to trust in place of the system's, such as the output of
            "rondo ca". It makes HTTPS the default, and addresses with http:// are then refused.
        tls: Like ca_file, for full control.
        plain_http: Allows sending the password to other machines without TLS.
        json_default: Converts objects that JSON lacks, such as a datetime, like the argument
            "default" of json.dumps. They are read back as what it has returned.
    """

    _runtime: Runtime = AsyncioRuntime()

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
        if not nodes:
            raise InvalidArgumentError("nodes is empty: list at least one address")
        needs_https = tls is not None or ca_file is not None
        addresses = (nodes if isinstance(nodes, str) else ",".join(nodes)).split(",")
        urls = [base_url(address, "https" if needs_https else "http") for address in addresses]
        if needs_https and any(url.startswith("http:") for url in urls):
            raise InvalidArgumentError(
                "TLS is configured, but an address is not encrypted: use https://"
            )
        limit = None if timeout is None else seconds("timeout", timeout)
        if limit is not None and not 0 < limit < math.inf:
            raise InvalidArgumentError("timeout must be positive and finite, or None")
        if not isinstance(max_in_flight, int) or max_in_flight < 1:
            raise InvalidArgumentError("max_in_flight must be a positive integer")

        headers = {"User-Agent": f"rondo-python/{VERSION}"}
        if user is not None or password is not None:
            headers["Authorization"] = _authorization(user, password)
            if not plain_http and not all(map(is_confidential, urls)):
                raise InvalidArgumentError(
                    "the password would cross the network without encryption: use https://"
                )
        trust = Trust(tls, ca_file, any(url.startswith("https:") for url in urls))

        self._cluster = Cluster(self._runtime, urls, trust, headers, limit, max_in_flight)
        self._encoder = ValueEncoder(json_default)
        self._merge_buckets: set[str] = set()  # see _patch_existing
        self._senders = SenderPool(self._cluster)
        self._streaks: Streaks = {}
        self._session: Session | None = None
        self._call: Call | None = None  # see _begin_call

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """End the watches, finish releasing locks, and close the connections.

        Other calls in progress are not interrupted. A session ends only its own watches. Undoing
        an attempt to take a lock that got no response can take seconds, at most its ttl plus 2 s.
        """
        pool = self._cluster.pool()
        if self._session:
            pool.stop_watches(self._session)
        else:
            await pool.close()

    def session(self) -> "AsyncClient":
        """Return a client that carries each key's context from call to call.

        It reads its own writes at any level, and its writes replace only what it has seen. In a
        linearizable bucket, a put or delete of a key that has changed since therefore raises
        PreconditionFailedError. Patches have no such condition, and count as such a change unless
        they return the value.

        Calls for the same key must not overlap. It grows with each key: use one per user or task.
        """
        session = copy.copy(self)
        session._session = Session()
        return session

    async def get(
        self,
        bucket: str,
        key: Key,
        *,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
        context: str | Unset = UNSET,
        full_receipt: bool = False,
    ) -> Entry:
        """Read a key with all its versions. A missing key has none, which is not an error.

        Args:
            fields: Return only these paths of each value. Writes refuse the context of the result.
                A session refuses this option.
            at: Read the key as it was then, in a bucket with keep_history. Listings and batches of
                gets take it too. Such reads are not part of a session.
            r: How many replicas must respond.
            sloppy: Whether fallback replicas may stand in for those that are down.
            context: Return a state at least as new as the result that had this context.
            full_receipt: Add each replica's result to the receipt.
        """
        request = key_request("GET", bucket, key, r=r, **_parameters(sloppy, full_receipt))
        db = self._reader(at)
        request.query |= db._selection(at, fields)
        set_header(request, "Rondo-Context", db._context(bucket, key, context, "GET"))
        try:
            document = await self._send(request)
        except NotAppliedError as error:
            if error.code != "key_not_found":
                raise
            document = error.problem
        entry = decode_entry(bucket, key_text(key), document)
        db._remember(entry, is_absent=not entry.exists)
        return entry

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
        context: str | Unset = UNSET,
        if_absent: bool = False,
        if_match: str | Unset = UNSET,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> WriteResult:
        """Write a value: bytes as they are, and anything else as JSON.

        It refuses what would come back as another type, such as a tuple or an int as a dict key.

        Args:
            w, dw: How many replicas must acknowledge the write, and have it on disk.
            ttl: The time to live, at least 1 s, or math.inf. The default is the bucket's setting.
            content_type: Replaces application/json, or for bytes application/octet-stream. With a
                type such as text/csv, a str is stored as text.
            context: Replace only the versions of the result that had this context.
            if_absent, if_match: In a linearizable bucket, raise PreconditionFailedError unless the
                key does not exist, or still has this context (any, for EXISTS). Both imply once.
            once: In a linearizable bucket, retry with an idempotency key.
            return_value: Return the resulting versions. See also ResultExpiredError.
        """
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("PUT", bucket, key, w=w, dw=dw, ttl=encode_ttl(ttl), **query)
        self._set_value(request, value, content_type)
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
        context: str | Unset = UNSET,
        if_absent: bool = False,
        if_match: str | Unset = UNSET,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> WriteResult:
        """Change fields of a JSON object in a merge or linearizable bucket. See put for options.

        None removes a field, and {"$add": n} increments a counter. In a linearizable bucket,
        "$min" and "$max" next to "$add" limit the result, or OutOfBoundsError is raised.
        if_match=EXISTS keeps it from creating the key, also in a merge bucket.
        """
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("PATCH", bucket, key, w=w, dw=dw, ttl=encode_ttl(ttl), **query)
        request.body = self._encoder.encode_patch(patch)
        return await self._write(bucket, key, request, context, if_absent, if_match, once)

    async def delete(
        self,
        bucket: str,
        key: Key,
        *,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        context: str | Unset = UNSET,
        if_match: str | Unset = UNSET,
        once: bool = False,
        return_value: bool = False,
        full_receipt: bool = False,
    ) -> WriteResult:
        """Delete a key, if it exists. See put for options."""
        query = _parameters(sloppy, full_receipt, return_value)
        request = key_request("DELETE", bucket, key, w=w, dw=dw, **query)
        return await self._write(bucket, key, request, context, False, if_match, once)

    async def update(
        self,
        bucket: str,
        key: Key,
        merge: Callable[[Entry], object],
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
    ) -> WriteResult:
        """Read a key, and replace all its versions with what merge returns for it.

        The value keeps its content type and its expiry, unless content_type or ttl is set. Of
        siblings, those are the type of the newest, and the latest expiry.

        In a linearizable bucket, this is a compare-and-set loop. merge is called again only if its
        result was certainly not applied. It may return None only for a value that is null already.
        If it raises an exception, nothing is written. See get and put for options.
        """
        query = {"w": w, "dw": dw} | _parameters(sloppy, full_receipt, return_value)
        lifetime = {} if ttl is None else {"ttl": encode_ttl(ttl)}
        db = self._begin_call()
        tries = 0
        conflicts = 0
        while True:
            try:
                current = await db.get(bucket, key, r=r, sloppy=sloppy)
            except NotAppliedError as error:
                tries += 1
                await db._retry_or_raise(tries, error)
                continue

            kept_type = current.versions[0].content_type if current else None
            request = key_request("PUT", bucket, key, **query, **(lifetime or _expiry_of(current)))
            request.is_update = True
            context = current.context
            was_null = any(version.data.strip() == b"null" for version in current.versions)
            value = await self._runtime.resolve(merge(for_rewrite(current)))
            if value is None and not was_null:  # a forgotten return must not erase the value
                raise InvalidArgumentError("merge returned None: return the new value")
            self._set_value(request, value, kept_type if content_type is None else content_type)
            try:
                return await db._write(bucket, key, request, context, False, UNSET, once)
            except PreconditionFailedError as conflict:
                # Another client made progress, so a conflict does not use up a try.
                await db._back_off_or_raise(conflicts, conflict)
                conflicts += 1
            except NotAppliedError as refusal:
                if not is_overload_refusal(refusal):  # only the time limit ends those tries
                    tries += 1
                await db._retry_or_raise(tries, refusal)

    def list(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        where: Where | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[str, None]:
        """Yield the keys that begin with prefix, in no particular order.

        where is a filter on their values, such as {"city": "Paris", "price": {"$lt": 10}}.
        """
        query = {"prefix": key_text(prefix) or None, "r": r, "sloppy": sloppy}
        return self._flatten(key_pages(self._cluster, bucket, query | self._filter(at, where)))

    def scan(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[Entry, None]:
        """Yield the entries of the keys that list yields. See get for fields."""
        query = {"prefix": key_text(prefix) or None, "values": True, "r": r, "sloppy": sloppy}
        query |= self._filter(at, where, fields)
        return self._flatten(entry_pages(self._cluster, bucket, query))

    def group(
        self,
        bucket: str,
        prefix: Key,
        *,
        start: Key | None = None,
        end: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[Entry, None]:
        """Yield the entries of one key group in order. The prefix must contain its delimiter.

        start is inclusive and end exclusive. Both apply to the part of the key after the prefix.
        See list for where, and get for fields.
        """
        query = {"prefix": key_text(prefix)} | _range(start, end, reverse, r, sloppy)
        query |= self._filter(at, where, fields)
        return self._flatten(entry_pages(self._cluster, bucket, query, limit))

    def find(
        self,
        bucket: str,
        by: str,
        *equals: str | float,
        prefix: Key = "",
        start: str | float | None = None,
        end: str | float | None = None,
        reverse: bool = False,
        limit: int | None = None,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> AsyncGenerator[Entry, None]:
        """Yield the entries that match a query on a secondary index, in its order.

        Args:
            by: The index, such as "email" or "city,since".
            equals: The values of its leading fields.
            prefix: Selects only the keys that begin with it. It does not apply to a field.
            start, end: An inclusive and an exclusive bound for the next field.
            where, fields: See list and get.
        """
        query = _index_query(by, equals, prefix) | _range(start, end, reverse, r, sloppy)
        query |= self._filter(at, where, fields)
        return self._flatten(entry_pages(self._cluster, bucket, query, limit))

    async def count(
        self,
        bucket: str,
        *,
        prefix: Key = "",
        by: str | None = None,
        equals: str | float | tuple[str | float, ...] | Unset = UNSET,
        start: Key | float | None = None,
        end: Key | float | None = None,
        where: Where | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> int:
        """Return how many keys list, group or find would yield, without fetching them.

        equals is the value of the first field of the index, or a tuple for several fields. A long
        count takes several requests, each with its own time limit.
        """
        if equals == ():
            raise InvalidArgumentError("equals is empty: give it a value, or leave it out")
        if isinstance(equals, list):
            raise InvalidArgumentError("equals is a list: use a tuple, with one value per field")
        if equals is UNSET:
            equals = ()
        query = _index_query(by, equals if isinstance(equals, tuple) else (equals,), prefix)
        query |= _bounds(start, end) | self._filter(at, where)
        return await count_keys(self._cluster, bucket, query | {"r": r, "sloppy": sloppy})

    async def list_page(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        limit: int = 100,
        cursor: str | None = None,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> Page:
        """Return one page of the keys that begin with prefix, with their values.

        Args:
            limit: The size of the page, at most 1,000.
            cursor: That of the previous page, or None for the first.
            where, fields: See list and get.
        """
        query = {"prefix": key_text(prefix) or None, "values": True, "r": r, "sloppy": sloppy}
        query |= self._filter(at, where, fields)
        return await read_page(self._cluster, bucket, query, limit, cursor)

    async def group_page(
        self,
        bucket: str,
        prefix: Key,
        *,
        start: Key | None = None,
        end: Key | None = None,
        reverse: bool = False,
        limit: int = 100,
        cursor: str | None = None,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> Page:
        """Return one page of what group yields. See list_page."""
        query = {"prefix": key_text(prefix)} | _range(start, end, reverse, r, sloppy)
        query |= self._filter(at, where, fields)
        return await read_page(self._cluster, bucket, query, limit, cursor)

    async def find_page(
        self,
        bucket: str,
        by: str,
        *equals: str | float,
        prefix: Key = "",
        start: str | float | None = None,
        end: str | float | None = None,
        reverse: bool = False,
        limit: int = 100,
        cursor: str | None = None,
        where: Where | None = None,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> Page:
        """Return one page of what find yields. See list_page."""
        query = _index_query(by, equals, prefix) | _range(start, end, reverse, r, sloppy)
        query |= self._filter(at, where, fields)
        return await read_page(self._cluster, bucket, query, limit, cursor)

    def history(
        self, bucket: str, key: Key, *, fields: Sequence[str] | None = None, r: Level | None = None
    ) -> AsyncGenerator[PastVersion, None]:
        """Yield the writes and deletes of a key, newest first, in a bucket with keep_history."""
        request = key_request("GET", bucket, key, history=True, fields=encode_fields(fields), r=r)
        return self._flatten(past_versions(self._cluster, bucket, key_text(key), request))

    def list_changed(
        self, bucket: str, prefix: Key = "", *, since: Moment, until: Moment | None = None
    ) -> AsyncGenerator[str, None]:
        """Like list, for the keys that were written or deleted in an interval, with its ends."""
        query = {
            "prefix": key_text(prefix) or None,
            "changed_since": encode_time(since, "first"),
            "changed_until": None if until is None else encode_time(until),
        }
        return self._flatten(key_pages(self._cluster, bucket, query))

    async def erase(self, bucket: str, key: Key) -> WriteResult:
        """Permanently delete a key with its history. It needs the write and manage grants."""
        document = await self._send(key_request("DELETE", bucket, key, erase=True))
        result = decode_write(bucket, key_text(key), document)
        self._remember(result, is_absent=True)
        return result

    async def undo(
        self,
        bucket: str,
        *,
        since: Moment,
        until: Moment | None = None,
        prefix: Key = "",
        keys: Iterable[Key] | Unset = UNSET,
        overwrite: bool = False,
        dry_run: bool = False,
    ) -> dict[str, Any]:
        """Revert the changes of an interval, wait for that job, and return it as the HTTP API does.

        It needs the admin grant. If the job fails, or an error ends the wait, OutcomeUnknownError
        has it in problem["job"].

        Args:
            since, until: The ends of the interval. A str may also be a time ago, such as "20m".
            prefix, keys: Revert only these keys.
            overwrite: Also revert the keys that were written again after until.
            dry_run: Only report what would be reverted.
        """
        body: Document = {"overwrite": overwrite, "dry_run": dry_run}
        body["since"] = encode_time(since, "first")
        if until is not None:
            body["until"] = encode_time(until)
        if prefix != "":
            body["prefix"] = key_text(prefix)
        if isinstance(keys, str):
            raise TypeError("keys is one string: pass a list of keys")
        if keys is not UNSET:
            body["keys"] = [json.loads(encode_key(key)) for key in keys]
        start = Request("POST", bucket_path(bucket, "undo"), {}, body=encode_json(body))
        return await run_job(self._cluster, start)

    async def batch(
        self,
        bucket: str,
        operations: Iterable[Operation],
        *,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        full_receipt: bool = False,
    ) -> BatchResults:
        """Run up to 1,000 operations on distinct keys, and return a result or an error for each.

        It is not a transaction, so check every result. An error that is raised applies to all.
        """
        query = {"r": r, "w": w, "dw": dw} | _parameters(sloppy, full_receipt)
        db = self._reader(at)
        query |= db._selection(at, fields)
        wanted = list(operations)
        if not wanted:
            return []
        call = self._current_call()
        call.started = time.monotonic()  # the earlier batches of get_all are not part of this round
        results = await db._send_batch_round(bucket, wanted, query, call)
        while refused := [i for i, result in enumerate(results) if is_overload_refusal(result)]:
            # It queues like a new call.
            call = Call(call.deadline, last_round=time.monotonic() - call.started)
            if not await self._cluster.wait_after_overload(call):
                break
            again = [wanted[i] for i in refused]
            try:
                retried = await db._send_batch_round(bucket, again, query, call)
            except NotAppliedError:
                break  # the earlier errors still hold
            except OutcomeUnknownError as error:
                retried = [error if is_write(wanted[i]) else results[i] for i in refused]
            for i, result in zip(refused, retried):
                results[i] = result
        return results

    async def get_all(
        self,
        bucket: str,
        keys: Iterable[Key],
        *,
        fields: Sequence[str] | None = None,
        at: Moment | None = None,
        r: Level | None = None,
        sloppy: bool | None = None,
    ) -> Entries:
        """Read any number of keys in batches, and return them in order. Raise the first error."""
        if isinstance(keys, str):
            raise TypeError("keys is one string: pass a list of keys")
        names = [key_text(key) for key in keys]
        pending = list(dict.fromkeys(names))
        found = {}
        db = self._begin_call()
        while part := pending[:_MAX_BATCH]:
            gets = map(Get, part)
            results = await db.batch(bucket, gets, fields=fields, at=at, r=r, sloppy=sloppy)
            has_progress = any(isinstance(result, Entry) for result in results)
            for key, result in zip(part, results):
                if isinstance(result, Entry):
                    found[key] = result
                elif isinstance(result, RondoError):
                    if result.code != "too_large" or not has_progress:
                        raise result
                    pending.append(key)  # it did not fit in this response
            del pending[: len(part)]
            db._current_call().note_progress(time.monotonic())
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
            result = decode_result(bucket, operation, entry)
            txn.results.append(result)
            if result.context:
                self._remember_operation(operation, result)
        if txn.replayed and (return_value or any(isinstance(op, Get) for _, op in steps)):
            raise result_expired(txn)
        return txn

    @overload
    async def transact(
        self, keys: Iterable[tuple[str, Key]], function: Callable[[Txn], Awaitable[T]]
    ) -> T:
        ...

    @overload
    async def transact(self, keys: Iterable[tuple[str, Key]], function: Callable[[Txn], T]) -> T:
        ...

    async def transact(
        self, keys: Iterable[tuple[str, Key]], function: Callable[[Txn], Any]
    ) -> Any:
        """Read (bucket, key) pairs at one instant, commit function's writes, and return its result.

        If one of the keys has changed meanwhile, function is called again, so it must have no side
        effects. If it raises an exception, nothing is written.
        """
        gets = list(dict.fromkeys((bucket, Get(key_text(key))) for bucket, key in keys))
        db = self._begin_call()
        conflicts = 0
        while True:
            txn = Txn(await db._read_snapshot(gets) if gets else [], self._encoder)
            result = await self._runtime.resolve(function(txn))
            txn._ended = True
            if not any(map(is_write, txn._operations.values())):
                return result  # the read was a transaction itself
            try:
                await db.commit((bucket, op) for (bucket, _), op in txn._operations.items())
                return result
            except NotAppliedError as error:
                if not any(
                    failed["code"] == "precondition_failed" and failed["index"] < len(gets)
                    for failed in error.problem.get("failed", ())
                ):
                    raise  # a bound, or a session's condition on another key, would only fail again
                conflicts += 1
                await db._back_off_or_raise(conflicts, error)

    def watch(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        r: Level | None = None,
        on_error: Callable[[RondoError], object] = log_watch_error,
        on_ready: Callable[[], object] | None = None,
    ) -> AsyncGenerator[Entry, None]:
        """Yield all keys that begin with prefix, and then each one when it changes or is deleted.

        Changes may be coalesced, but the final state of a key always arrives, even if nodes fail.
        The watch ends when the caller leaves the loop, or with close.

        Args:
            on_error: Is called while no node can serve the watch, which retries unless it raises.
            on_ready: Is called once, when the loop has received all existing keys, if any.
        """
        query = {"prefix": key_text(prefix) or None, "r": r}
        return Watcher(self._cluster, self._session, bucket, query).run(on_error, on_ready)

    def changes(
        self,
        bucket: str,
        prefix: Key = "",
        *,
        since: str = "",
        on_reset: Callable[[str], object],
        r: Level | None = None,
        on_error: Callable[[RondoError], object] = log_watch_error,
    ) -> AsyncGenerator[ChangePage, None]:
        """Keep a copy of the keys that begin with prefix up to date (preview). It ends like watch.

        For every page, even an empty one, apply its changes and save its token, together.

        Args:
            since: The saved token. If the bucket has keep_changes, it resumes through any node.
            on_reset: Gets the reason why the call cannot resume, and must discard the copy. A page
                with the token "" precedes it, and all keys follow.
            r: "quorum" by default, because a listing at the bucket's level could be stale.
        """
        if not callable(on_reset):
            raise InvalidArgumentError("on_reset must be a function that discards your copy")
        query = {"prefix": key_text(prefix) or None, "r": r or "quorum"}
        return Watcher(self._cluster, self._session, bucket, query).pages(since, on_error, on_reset)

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

        The end of the block raises LockLostError if another client may have held the lock. A
        cancellation at any point releases it.

        Args:
            value: Tells others who holds the lock.
            ttl: How long the lock outlives a holder that has died, at least 1 s.
            wait: When to stop trying, and raise LockHeldError or the error of the last attempt.
                With 0, there is one attempt. The client's timeout limits only each attempt.
        """
        max_wait = seconds("wait", wait)
        if not max_wait >= 0:
            raise InvalidArgumentError(f"wait is {wait}: use 0 to try once, or a positive duration")
        name = (bucket, key_text(key))
        encoded = self._encoder.encode(value, None)
        lock = AsyncLock(self._senders, self._streaks, name, encoded, seconds("ttl", ttl))
        await lock._acquire(max_wait)
        try:
            yield lock
        except asyncio.CancelledError:
            await lock._release_after_cancellation()
            raise
        except BaseException as error:
            try:
                await lock._release()
            except LockLostError as lost:
                error.add_note(str(lost))  # it must not replace the block's own exception
            raise
        await lock._release()

    async def configure_bucket(
        self,
        bucket: str,
        *,
        consistency: Literal["linearizable", "quorum"] | None = None,
        resolve: Literal["siblings", "lww", "merge"] | None = None,
        ttl: Duration | None = None,
        group: str | None = None,
        index: Sequence[str] | None = None,
        n: int | None = None,
        r: Level | None = None,
        w: Level | None = None,
        dw: Level | None = None,
        sloppy: bool | None = None,
        backup: bool | None = None,
        keep_changes: Duration | None = None,
        keep_history: Duration | None = None,
    ) -> dict[str, Any]:
        """Change the given settings of a bucket, and return all of them. It needs the manage grant.

        Repeating it changes nothing, so an application can call it whenever it starts. n, group,
        consistency and resolve="merge" must be set before the first write to the bucket.
        index only adds indexes; see drop_index. keep_changes is a preview, and 0 turns it off.
        A shorter keep_history discards the older history, and 0 all of it.
        """
        settings = {
            "consistency": consistency,
            "resolve": resolve,
            "ttl": encode_ttl(ttl),
            "group": group,
            "index": index,
            "n": n,
            "r": r,
            "w": w,
            "dw": dw,
            "sloppy": sloppy,
            "backup": backup,
        }
        for name, duration in (("keep_changes", keep_changes), ("keep_history", keep_history)):
            if duration is not None:
                settings[name] = encode_duration(seconds(name, duration))
        changes = {name: value for name, value in settings.items() if value is not None}
        if not changes:
            raise InvalidArgumentError(
                "no setting is given, and None leaves one as it is: for no expiry, use ttl=math.inf"
            )
        body = encode_json(changes)
        return await self._send(Request("PATCH", bucket_path(bucket, "buckets"), {}, body=body))

    async def drop_index(self, bucket: str, index: str) -> None:
        """Remove a secondary index, if the bucket has it. It needs the manage grant."""
        body = encode_json({"drop_index": [index]})
        await self._send(Request("PATCH", bucket_path(bucket, "buckets"), {}, body=body))

    async def drop_bucket(self, bucket: str) -> None:
        """Permanently remove a bucket with its keys and settings. It needs the manage grant."""
        await self._send(Request("DELETE", bucket_path(bucket, "buckets"), {"drop": True}))
        if self._session:
            self._session.forget(bucket)  # nodes reject the contexts of a dropped bucket

    async def delete_prefix(self, bucket: str, prefix: Key) -> int:
        """Delete all keys that begin with prefix, which must not be empty, and return their number.

        It is not atomic: after OutcomeUnknownError, call it again to delete the rest. Unless the
        client has a timeout, it continues for as long as it makes progress.
        """
        if not key_text(prefix):
            raise InvalidArgumentError("the prefix is empty: to delete all keys, use drop_bucket")
        # The node stops when the connection is closed.
        request = Request(
            "DELETE", bucket_path(bucket), {"prefix": prefix}, streaming=True, omit_deadline=True
        )
        call = self._current_call()
        with await self._cluster.pool().requests.acquire(call) as slot:
            reply = await self._cluster.send_until_admitted(request, call, slot)
            call.note_progress(time.monotonic())  # the headers come with the first line
            progress: Document = {}
            try:
                async for progress in reply.documents(call):
                    call.note_progress(time.monotonic())
                    if time.monotonic() >= call.deadline and not progress.get("done"):
                        raise TimeoutError("timed out")
            except NETWORK_ERRORS as error:
                raise network_error(reply.node, request, error) from error
            finally:
                reply.connection.close()
        if not progress.get("ok"):
            reason = progress.get("error", "the response has ended early")
            detail = f"not all keys were deleted; call delete_prefix again: {reason}"
            incomplete = OutcomeUnknownError(detail, {"code": "incomplete"})
            incomplete.temporary = True
            raise incomplete
        if self._session:
            self._session.forget(bucket, prefix)  # their revisions would no longer match
        return int(progress["deleted"])

    async def _flatten(self, pages: AsyncGenerator[Sequence[T], None]) -> AsyncGenerator[T, None]:
        async for page in pages:
            for item in page:
                yield item

    def _begin_call(self) -> "AsyncClient":
        """Return a client whose requests all belong to one new call, and share its deadline."""
        db = copy.copy(self)
        db._call = self._cluster.new_call()
        return db

    def _current_call(self) -> Call:
        return self._call or self._cluster.new_call()

    def _context(self, bucket: str, key: Key, explicit: str | Unset, method: str) -> str | None:
        if explicit is not UNSET or self._session is None:
            return condition("context", explicit)
        return self._session.context(bucket, key, method)

    def _reader(self, at: Moment | None) -> "AsyncClient":
        """Return a client without the session for the past, which must not take it back in time."""
        if at is None:
            return self
        db = copy.copy(self)
        db._session = None
        return db

    def _filter(
        self, at: Moment | None, where: Where | None, fields: Sequence[str] | None = None
    ) -> dict[str, Any]:
        """Return the parameters for the options of a listing."""
        encoded = None if where is None else self._encoder.encode(where, "application/json")[0]
        moment = None if at is None else encode_time(at)
        return {"at": moment, "where": encoded, "fields": encode_fields(fields)}

    def _selection(self, at: Moment | None, fields: Sequence[str] | None) -> dict[str, Any]:
        """Return the parameters for the options of a get or a batch."""
        if fields is not None and self._session:
            raise InvalidArgumentError(
                "the next put of a session would erase the other fields: use fields outside it"
            )
        return self._filter(at, None, fields)

    def _operation_context(self, bucket: str, operation: Operation) -> str | None:
        if self._session is None and operation.context is UNSET:
            return None
        method = "PUT"  # a delete gets the same context
        if isinstance(operation, Get):
            method = "GET"
        elif isinstance(operation, Patch):
            method = "PATCH"
        return self._context(bucket, operation.key, operation.context, method)

    def _remember(self, result: Entry | WriteResult, *, is_absent: bool) -> None:
        if self._session:
            self._session.remember(result.bucket, result.key, result.context, is_absent=is_absent)

    def _remember_operation(self, operation: Operation, result: Entry | WriteResult) -> None:
        if self._session and isinstance(operation, Patch):
            self._session.remember_patch(result, condition("context", operation.context))
        else:
            self._remember(result, is_absent=_is_absent(operation, result))

    def _set_value(self, request: Request, value: object, content_type: str | None) -> None:
        request.body, content_type = self._encoder.encode(value, content_type)
        set_header(request, "Content-Type", content_type)

    async def _send(self, request: Request, *, once: bool = False) -> Document:
        call = self._current_call()
        if not once:
            return (await self._cluster.send(request, call)).document
        # The slot comes first, so that the idempotency key does not age in the queue.
        with await self._cluster.pool().requests.acquire(call, len(request.body or b"")) as slot:
            sender = self._senders.take()
            try:
                return await sender.send(request, call.deadline, slot)
            finally:
                self._senders.give_back(sender)

    async def _write(
        self,
        bucket: str,
        key: Key,
        request: Request,
        explicit_context: str | Unset,
        if_absent: bool,
        if_match: str | Unset,
        once: bool,
    ) -> WriteResult:
        required = condition("if_match", if_match)
        is_conditional = if_absent or required is not None
        patches_existing = request.method == "PATCH" and required == EXISTS
        if is_conditional and not patches_existing:
            context = condition("context", explicit_context)
        else:
            context = self._context(bucket, key, explicit_context, request.method)
        set_header(request, "Rondo-Context", context)
        set_header(request, "If-None-Match", "*" if if_absent else None)
        set_header(request, "If-Match", None if required is None else '"' + required + '"')
        if is_revision(context) or is_revision(required):
            request.requires_revision = (0,)

        if patches_existing and not once:
            document = await self._begin_call()._patch_existing(bucket, request)
        else:
            once = once or is_conditional or is_revision(context)
            document = await self._send(request, once=once)
        result = decode_write(bucket, key_text(key), document)
        if self._session and request.method == "PATCH":
            base = context if patches_existing else required or context
            self._session.remember_patch(result, NO_CONTEXT if if_absent else base)
        else:
            self._remember(result, is_absent=request.method == "DELETE")
        if document.get("result_expired"):
            raise result_expired(result)
        return result

    async def _patch_existing(self, bucket: str, request: Request) -> Document:
        """Send a patch with the condition EXISTS.

        That needs an idempotency key to be retried in a linearizable bucket, but a merge bucket
        refuses one. The client learns the type from the responses.
        """
        if bucket not in self._merge_buckets:
            try:
                return await self._send(request, once=True)
            except RondoError as error:
                if error.problem.get("reason") != "not_linearizable":
                    raise
            self._merge_buckets.add(bucket)
            del request.headers["Idempotency-Key"]
            request.uncertain = False  # attempts without a response were refused too
        document = await self._send(request, once=False)
        if is_revision(document["context"]):
            self._merge_buckets.discard(bucket)  # it was dropped and created again
        return document

    async def _retry_or_raise(self, tries: int, error: RondoError) -> None:
        if tries >= MAX_TRIES or not (error.temporary or error.code == "too_many_siblings"):
            raise error
        await self._back_off_or_raise(tries, error)

    async def _back_off_or_raise(self, tries: int, error: RondoError) -> None:
        if not await self._cluster.back_off(tries, error, self._current_call().deadline):
            raise error

    async def _send_batch_round(
        self, bucket: str, wanted: Sequence[Operation], query: dict[str, Any], call: Call
    ) -> BatchResults:
        """Send a batch, and then to each further node the operations that can be resent."""
        results = await self._send_batch(bucket, wanted, query, call, omit_deadline=False)
        if not any(isinstance(result, RondoError) for result in results):
            return results

        omit_deadline = any(map(is_deadline_refusal, results))
        for _ in range(len(self._cluster.nodes) - (0 if omit_deadline else 1)):
            failed = [i for i, result in enumerate(results) if _can_resend(result)]
            if not failed:
                break
            again = [wanted[i] for i in failed]
            try:
                retried = await self._send_batch(bucket, again, query, call, omit_deadline)
            except NotAppliedError:
                break  # the earlier errors still hold
            except OutcomeUnknownError as error:
                retried = [error if is_write(wanted[i]) else results[i] for i in failed]
            for i, result in zip(failed, retried):
                # An overloaded node can serve the operation later, even if this one cannot.
                if not (is_overload_refusal(results[i]) and _can_resend(result)):
                    results[i] = result
            omit_deadline = False
        return results

    async def _send_batch(
        self,
        bucket: str,
        operations: Sequence[Operation],
        query: dict[str, Any],
        call: Call,
        omit_deadline: bool,
    ) -> BatchResults:
        request = Request("POST", bucket_path(bucket), query, omit_deadline=omit_deadline)
        request.read_only = not any(map(is_write, operations))
        request.body = b"[%b]" % b",".join(
            encode_operation(self._encoder, operation, self._operation_context(bucket, operation))
            for operation in operations
        )
        reply = await self._cluster.send(request, call)
        results: BatchResults = []
        for operation, entry in zip(operations, reply.document["results"], strict=True):
            if entry["status"] == 200 or entry.get("code") == "key_not_found":
                result = decode_result(bucket, operation, entry)
                if self._session:
                    self._remember_operation(operation, result)
                results.append(result)
                continue
            error = from_problem(entry, read_only=not is_write(operation))
            results.append(error)
            # A partitioned node answers the batch itself with 200.
            if error.status >= 500 and not is_callers_timeout(error, reply.node, call.deadline):
                self._cluster.rotation.demote(reply.node)
        return results

    def _txn_request(self, steps: Sequence[tuple[str, Operation]], return_value: bool) -> Request:
        request = Request("POST", "/v1/txn", _parameters(return_value=return_value), read_only=True)
        encoded = []
        for position, (bucket, operation) in enumerate(steps):
            if is_write(operation):
                request.read_only = False
                context = self._operation_context(bucket, operation)
            else:
                context = condition("context", operation.context)
            if is_revision(context):
                request.requires_revision += (position,)
            encoded.append(encode_operation(self._encoder, operation, context, bucket))
        request.body = b"[%b]" % b",".join(encoded)
        return request

    async def _read_snapshot(self, gets: Sequence[tuple[str, Get]]) -> Entries:
        tries = 0
        while True:
            tries += 1
            try:
                results = (await self.commit(gets)).results
                return [result for result in results if isinstance(result, Entry)]
            except NotAppliedError as error:
                await self._retry_or_raise(tries, error)


def _authorization(user: str | None, password: str | None) -> str:
    if not password:
        raise InvalidArgumentError(
            "the password is empty: for anonymous access, leave out user and password"
        )
    if "\n" in password or "\r" in password:
        raise InvalidArgumentError("the password has a line break: if it is from a file, strip it")
    if user is None:
        if not (password.isascii() and password.isprintable()):
            raise InvalidArgumentError("the password is not printable ASCII: set user too")
        return "Bearer " + password
    if not user or ":" in user:
        raise InvalidArgumentError("a user name must not be empty, or contain a colon")
    return "Basic " + base64.b64encode(":".join((user, password)).encode()).decode()


def _parameters(
    sloppy: bool | None = None, full_receipt: bool = False, return_value: bool = False
) -> dict[str, Any]:
    return {
        "sloppy": sloppy,
        "receipt": "full" if full_receipt else None,
        "return": "value" if return_value else None,
    }


def _range(
    start: object, end: object, reverse: bool, r: Level | None, sloppy: bool | None
) -> dict[str, Any]:
    return _bounds(start, end) | {"reverse": reverse, "values": True, "r": r, "sloppy": sloppy}


def _bounds(start: object, end: object) -> dict[str, Any]:
    for bound in (start, end):
        if isinstance(bound, float) and not math.isfinite(bound):
            raise InvalidArgumentError(f"a bound is {bound}: use a finite number, or leave it out")
    return {"from": start, "to": end}


def _index_query(by: str | None, equals: tuple[str | float, ...], prefix: Key) -> dict[str, Any]:
    for value in equals:
        if not isinstance(value, (str, int, float)):
            raise InvalidArgumentError(f"cannot find {value!r}: use a str, a number or a bool")
    return {"by": by, "is": equals, "prefix": key_text(prefix) or None}


def _expiry_of(entry: Entry) -> dict[str, Any]:
    """Return the parameters with which a put keeps the latest expiry of an entry's versions."""
    if not entry.exists:
        return {}
    latest = max(entry.versions, key=lambda v: v.expires.timestamp() if v.expires else math.inf)
    return {"expires": latest._exact_expires} if latest.expires else {"ttl": encode_ttl(math.inf)}


def _is_absent(operation: Operation, result: Entry | WriteResult) -> bool:
    return not result.exists if isinstance(result, Entry) else isinstance(operation, Delete)


def _can_resend(result: Entry | WriteResult | RondoError) -> bool:
    return isinstance(result, NotAppliedError) and result.status >= 500
