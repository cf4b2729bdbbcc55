"""The conformance driver of the Python client; see ../README.md. Usage: driver.py sync|asyncio"""

import asyncio
import dataclasses
import inspect
import json
import os
import signal
import sys
import threading
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress

import anyio

import rondodb

IS_ASYNC = {"sync": False, "asyncio": True}[sys.argv[1]]
BURST_THREADS = 2000  # more than there are file descriptors


class Interrupted(BaseException):
    """Ends a blocking call, like KeyboardInterrupt or a timeout of gevent."""


def interrupt(*_):
    raise Interrupted


async def resolve(result):
    return await result if inspect.isawaitable(result) else result


async def collect(items):
    return [item async for item in items] if IS_ASYNC else list(items)


def encode(data):
    if isinstance(data, str):
        data = data.encode("utf-8", "surrogateescape")
    return b64encode(data).decode()


def describe(result):
    if isinstance(result, rondodb.RondoError):
        outcome = None
        if isinstance(result, rondodb.NotAppliedError):
            outcome = "not_applied"
        if isinstance(result, rondodb.OutcomeUnknownError):
            outcome = "unknown"
        return {"error": {"code": result.code, "outcome": outcome, "message": str(result)}}
    return {
        "key": encode(result.key),
        "context": result.context,
        "values": [encode(version.data) for version in result.versions],
        "content_types": [version.content_type for version in result.versions],
        "receipt": result.receipt and dataclasses.asdict(result.receipt),
    }


def describe_all(results):
    return {"objects": [describe(result) for result in results]}


def describe_page(page):
    return describe_all(page.entries) | {"cursor": page.cursor, "examined": page.examined}


def concatenate(current):
    return b"".join(sorted(version.data for version in current.versions))


def operation(fields):
    arguments = [b64decode(fields.get("key", ""))]
    if fields["action"] in ("put", "patch"):
        arguments.append(b64decode(fields.get("value", "")))
    condition = {"context": fields["context"]} if "context" in fields else {}
    return getattr(rondodb, fields["action"].title())(*arguments, **condition)


def in_seconds(options):
    for name in ("ttl", "keep_changes", "keep_history"):
        if f"{name}_ms" in options:
            options[name] = options.pop(f"{name}_ms") / 1000
    return options


class Driver:
    def __init__(self):
        self.opened = AsyncExitStack()

    async def open(self, command):
        await self.opened.aclose()
        ca = os.environ.get("RONDO_CA") if command["nodes"][0].startswith("https:") else None
        self.db = (rondodb.AsyncClient if IS_ASYNC else rondodb.Client)(
            command["nodes"],
            timeout=command.get("timeout_ms", 0) / 1000 or None,
            user=command.get("user"),
            password=command.get("password"),
            ca_file=ca,
        )
        self.close_later(self.db.close)
        if command.get("session"):
            self.db = self.db.session()

    def close_later(self, close):
        self.opened.push_async_callback(lambda: resolve(close()))

    async def burst(self, bucket, prefix, value, calls, put_every):
        def call(i):
            key = b"%b/%d" % (prefix, i)
            if i % put_every == 0:
                return self.db.put(bucket, key, value)
            return self.db.get(bucket, key)

        if IS_ASYNC:
            return await asyncio.gather(*map(call, range(calls)))
        start = threading.Event()
        with ThreadPoolExecutor(BURST_THREADS, initializer=start.wait) as threads:
            results = threads.map(call, range(calls))
            start.set()
            return list(results)

    async def run(self, command):
        bucket = command.get("bucket", "")
        key = b64decode(command.get("key", ""))
        prefix = b64decode(command.get("prefix", ""))
        value = b64decode(command.get("value", ""))
        keys = [(bucket, b64decode(key)) for key in command.get("keys", ())]
        options = in_seconds(command.get("options", {}))
        position = {"limit": command.get("limit"), "cursor": command.get("cursor")} | options
        bounds = {
            "start": command.get("from"),
            "end": command.get("to"),
            "reverse": command.get("reverse", False),
            "limit": command.get("limit"),
        } | options
        calls = []

        def merge(current):
            calls.append(current)
            return concatenate(current) + value

        def append(txn):
            calls.append(txn)
            for name in keys:
                txn.put(*name, concatenate(txn.get(*name)) + value)

        match command["op"]:
            case "open":
                await self.open(command)
            case "get" | "delete" | "erase" as op:
                return describe(await resolve(getattr(self.db, op)(bucket, key, **options)))
            case "put" | "patch" as op:
                return describe(await resolve(getattr(self.db, op)(bucket, key, value, **options)))
            case "update":
                result = await resolve(self.db.update(bucket, key, merge, **options))
                return describe(result) | {"calls": len(calls)}
            case "rewrite":
                return describe(await resolve(self.db.update(bucket, key, lambda old: old.value)))
            case "burst" | "upload" as op:
                put_every = 10 if op == "burst" else 1
                results = await self.burst(bucket, key, value, command["calls"], put_every)
                return {"calls": len(results)}
            case "configure_bucket":
                await resolve(self.db.configure_bucket(bucket, **in_seconds(command["settings"])))
            case "drop_index":
                await resolve(self.db.drop_index(bucket, command["by"]))
            case "drop_bucket":
                await resolve(self.db.drop_bucket(bucket))
            case "delete_prefix":
                return {"deleted": await resolve(self.db.delete_prefix(bucket, prefix))}
            case "list_page" | "group_page" as op:
                page = getattr(self.db, op)(bucket, prefix, **position)
                return describe_page(await resolve(page))
            case "find_page":
                equals = command["is"]
                page = self.db.find_page(bucket, command["by"], *equals, prefix=prefix, **position)
                return describe_page(await resolve(page))
            case "count":
                query = {"by": command.get("by"), "start": bounds["start"], "end": bounds["end"]}
                query |= options
                if "is" in command:
                    query["equals"] = tuple(command["is"])
                return {"count": await resolve(self.db.count(bucket, prefix=prefix, **query))}
            case "list":
                found = await collect(self.db.list(bucket, prefix, **options))
                return {"objects": [{"key": encode(key)} for key in found]}
            case "list_changed":
                found = await collect(self.db.list_changed(bucket, prefix, since=command["since"]))
                return {"objects": [{"key": encode(key)} for key in found]}
            case "history":
                states = []
                for version in await collect(self.db.history(bucket, key)):
                    states += version, await resolve(self.db.get(bucket, key, at=version.modified))
                return describe_all(states)
            case "undo":
                job = await resolve(self.db.undo(bucket, since=command["since"], keys=[key]))
                return {"count": job["progress"]["restored"]}
            case "scan":
                return describe_all(await collect(self.db.scan(bucket, prefix, **options)))
            case "group":
                return describe_all(await collect(self.db.group(bucket, prefix, **bounds)))
            case "find":
                equals = command.get("is", ())
                found = self.db.find(bucket, command["by"], *equals, prefix=prefix, **bounds)
                return describe_all(await collect(found))
            case "batch":
                operations = map(operation, command["operations"])
                return describe_all(await resolve(self.db.batch(bucket, operations, **options)))
            case "commit":
                steps = [(fields["bucket"], operation(fields)) for fields in command["operations"]]
                txn = await resolve(self.db.commit(steps, **options))
                return describe_all(txn.results) | {"replayed": txn.replayed}
            case "transact":
                await resolve(self.db.transact(keys, append))
                return {"calls": len(calls)}
            case "watch":
                self.is_ready = threading.Event()
                self.watch = self.db.watch(bucket, prefix, on_ready=self.is_ready.set)
                self.close_later(self.watch.aclose if IS_ASYNC else self.watch.close)
            case "changes":
                objects = []
                resets = []
                since = command.get("since", "")
                pages = self.db.changes(bucket, prefix, since=since, on_reset=resets.append)
                while True:
                    page = await anext(pages) if IS_ASYNC else next(pages)
                    objects += map(describe, page.changes)
                    if not page.more:
                        await resolve(pages.aclose() if IS_ASYNC else pages.close())
                        return {"objects": objects, "token": page.token, "resets": resets}
            case "next":
                change = await anext(self.watch) if IS_ASYNC else next(self.watch)
                return describe(change) | {"ready": self.is_ready.is_set()}
            case "lock" | "try_lock" as op:
                if op == "try_lock":
                    options["wait"] = 0
                self.held = AsyncExitStack()
                enter = self.held.enter_async_context if IS_ASYNC else self.held.enter_context
                self.lock = await resolve(enter(self.db.lock(bucket, key, value, **options)))
                return {"token": str(self.lock.token)}
            case "await_lost":
                await resolve(self.lock.wait_lost())
            case "unlock":
                await self.held.aclose()
            case op:
                raise ValueError(f"unknown op {op!r}")
        return {}


async def run_until_cancelled(driver, command):
    """In the scope, every await fails after a cancellation, which is harder than Task.cancel."""
    with anyio.CancelScope() as scope, suppress(Interrupted):
        if IS_ASYNC:
            asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, scope.cancel)
        else:
            signal.signal(signal.SIGUSR2, interrupt)
        return await driver.run(command)
    return {"error": {"message": "cancelled"}}


async def main():
    driver = Driver()
    async with driver.opened:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                reply = await run_until_cancelled(driver, json.loads(line))
            except rondodb.RondoError as error:
                reply = describe(error)
            print(json.dumps(reply), flush=True)


asyncio.run(main())
