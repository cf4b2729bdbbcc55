"""Compares the CPU time of the client with that of bare httpx. Usage: benchmark.py [URL]

It writes to the bucket "benchmark" of a running node, such as the first of "rondo dev". Both sides
encode and decode the same JSON, in alternating rounds. Only this process's CPU time counts.
"""

import asyncio
import inspect
import statistics
import sys
import time
from collections.abc import Callable

import httpx

import rondodb

ROUNDS = 9
CALLS = 40
VALUE = {f"field{i}": "x" * 100 for i in range(10)}


async def cpu_per_call(call: Callable[[], object]) -> float:
    began = time.process_time()
    for _ in range(CALLS):
        result = call()
        if inspect.isawaitable(result):
            result = await result
        if isinstance(result, httpx.Response):
            result.raise_for_status()
            result.json()
    return (time.process_time() - began) / CALLS


async def compare(
    node: str, db: rondodb.Client | rondodb.AsyncClient, http: httpx.Client | httpx.AsyncClient
) -> None:
    url = f"{node}/v1/kv/benchmark"
    keys = [str(i) for i in range(20)]
    workloads: dict[str, tuple[Callable[[], object], Callable[[], object]]] = {
        "put": (lambda: db.put("benchmark", "k", VALUE), lambda: http.put(f"{url}/k", json=VALUE)),
        "get": (lambda: db.get("benchmark", "k"), lambda: http.get(f"{url}/k")),
        "20 puts": (
            lambda: db.batch("benchmark", [rondodb.Put(key, VALUE) for key in keys]),
            lambda: http.post(url, json=[{"put": key, "value": VALUE} for key in keys]),
        ),
        "20 gets": (
            lambda: db.batch("benchmark", [rondodb.Get(key) for key in keys]),
            lambda: http.post(url, json=[{"get": key} for key in keys]),
        ),
    }
    for name, calls in workloads.items():
        rounds = [[await cpu_per_call(call) for call in calls] for _ in range(ROUNDS)]
        client, bare = (statistics.median(side) * 1e6 for side in zip(*rounds))
        label = f"{type(db).__name__}, {name}"
        print(f"{label:22}{client:6.0f} µs, httpx {bare:6.0f} µs, ratio {client / bare:.2f}")


async def main(node: str = "http://127.0.0.1:7070") -> None:
    print("httpx", httpx.__version__)
    with rondodb.Client(node) as db, httpx.Client(trust_env=False) as http:
        await compare(node, db, http)
    async with (
        rondodb.AsyncClient(node) as async_db,
        httpx.AsyncClient(trust_env=False) as async_http,
    ):
        await compare(node, async_db, async_http)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
