"""Scripted nodes in virtual time. The conformance suite covers real ones."""

import json
import math
import ssl
import unittest
from typing import Any
from unittest import mock

import httpx

import rondodb
from rondodb._runtime import BlockingRuntime, Connection, Event, _BlockingEvent

# What a node does with a request. A float is a success after that many seconds.
Step = httpx.Response | BaseException | float

REFUSED = httpx.ConnectError("connection refused")
BROKEN = httpx.ReadError("connection reset")
SILENT = float("inf")
PATIENCE = 120  # real seconds for what must happen eventually


def ok(**fields: object) -> httpx.Response:
    return httpx.Response(200, text=json.dumps({"context": "7"} | fields, separators=(",", ":")))


def problem(status: int, code: str, detail: str = "", **headers: str) -> httpx.Response:
    document = {"code": code, "outcome": "not_applied", "detail": detail}
    return httpx.Response(status, json=document, headers=headers)


class _VirtualEvent(_BlockingEvent):
    """Real time does not end a wait, so a stalled test does not see a lock being renewed."""

    async def wait(self, timeout: float | None) -> bool:
        is_due = timeout is not None and timeout <= 0
        return await super().wait(0 if is_due else PATIENCE)


class FakeRuntime(BlockingRuntime):
    def __init__(self) -> None:
        self.now = 0.0
        self.script: list[Step] = []
        self.requests: list[httpx.Request] = []
        self.connections = 0
        self.probe: httpx.Response | Exception = ok()  # the result of each probe, outside the script
        self.body = b""

    def connection(self, tls: ssl.SSLContext, clean_up: object) -> Connection:
        self.connections += 1
        return self

    def event(self) -> Event:
        return _VirtualEvent()

    async def sleep(self, seconds: float) -> None:
        self.now += seconds

    async def send(self, request: httpx.Request, deadline: float) -> httpx.Response:
        if request.url.path == "/livez":
            if isinstance(self.probe, Exception):
                raise self.probe
            return self.probe
        self.requests.append(request)
        step = self.script.pop(0)
        if isinstance(step, float):
            timeout = request.extensions["timeout"]["read"]
            self.now += min(step, timeout)
            step = ok() if step < timeout else httpx.ReadTimeout("timed out")
        if isinstance(step, BaseException):
            raise step
        self.body = step.content
        return step

    async def read(self, deadline: float = math.inf) -> bytes:
        body = self.body
        self.body = b""
        return body

    def interrupt(self) -> None:
        pass

    def close(self) -> None:
        pass


class ScriptedTest(unittest.TestCase):
    """Has a client of the nodes a, b and c, which starts at a. All steps must be used."""

    def setUp(self) -> None:
        self.fake = FakeRuntime()
        self.enterContext(mock.patch("rondodb._blocking._Core._runtime", self.fake))
        self.enterContext(mock.patch("time.monotonic", lambda: self.fake.now))
        self.enterContext(mock.patch("time.time", lambda: 86400 + self.fake.now))
        self.enterContext(mock.patch("random.choice", lambda nodes: nodes[0]))
        self.db = rondodb.Client("a,b,c")

    def tearDown(self) -> None:
        self.assertEqual(self.fake.script, [])

    def script(self, *steps: Step) -> None:
        self.fake.script += steps

    def hosts(self) -> str:
        return "".join(request.url.host for request in self.fake.requests)

    def methods(self) -> list[str]:
        return [request.method for request in self.fake.requests]

    def headers(self, name: str) -> list[str]:
        return [request.headers.get(name, "") for request in self.fake.requests]

    def parameters(self, name: str) -> list[str]:
        return [request.url.params.get(name, "") for request in self.fake.requests]

    def last_body(self) -> Any:
        return json.loads(self.fake.requests[-1].content)
