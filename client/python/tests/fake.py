"""Scripted nodes in virtual time. The conformance suite covers real ones."""

import json
import ssl
import unittest
from dataclasses import dataclass
from typing import Any
from unittest import mock
from urllib.parse import SplitResult, parse_qsl, urlsplit

import rondodb
from rondodb._http import ConnectError
from rondodb._runtime import BlockingRuntime, Event, _BlockingEvent
from rondodb._sockets import Socket

# What a node does with a request. A float is a success after that many seconds.
Step = bytes | BaseException | float

REFUSED = ConnectError("connection refused")
BROKEN = ConnectionResetError("connection reset")
SILENT = float("inf")
PATIENCE = 120  # real seconds for what must happen eventually


def response(status: int, text: str = "", **headers: str) -> bytes:
    body = text.encode()
    headers["Content-Length"] = str(len(body))
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status} Status\r\n{lines}\r\n".encode() + body


def ok(**fields: object) -> bytes:
    return response(200, json.dumps({"context": "7"} | fields, separators=(",", ":")))


def problem(status: int, code: str, detail: str = "", **headers: str) -> bytes:
    document = {"code": code, "outcome": "not_applied", "detail": detail}
    return response(status, json.dumps(document), **headers)


@dataclass
class Request:
    method: str
    url: SplitResult
    headers: dict[str, str]
    content: bytes

    @classmethod
    def parse(cls, scheme: str, data: bytes) -> "Request":
        head, _, content = data.partition(b"\r\n\r\n")
        first, *lines = head.decode().split("\r\n")
        method, target, _ = first.split(" ")
        headers = dict(line.split(": ", 1) for line in lines)
        return cls(method, urlsplit(f"{scheme}://{headers['Host']}{target}"), headers, content)


class _VirtualEvent(_BlockingEvent):
    """Real time does not end a wait, so a stalled test does not see a lock being renewed."""

    async def wait(self, timeout: float | None) -> bool:
        is_due = timeout is not None and timeout <= 0
        return await super().wait(0 if is_due else PATIENCE)


class _FakeSocket:
    def __init__(self, fake: "FakeRuntime", scheme: str) -> None:
        self._fake = fake
        self._scheme = scheme
        self._sent = b""

    async def send(self, data: memoryview, timeout: float) -> int:
        self._sent += data
        return len(data)

    async def receive(self, timeout: float) -> bytes:
        request = Request.parse(self._scheme, self._sent)
        self._sent = b""
        step = self._fake.next_step(request)
        if isinstance(step, float):
            self._fake.now += min(step, timeout)
            step = ok() if step < timeout else TimeoutError("timed out")
        if isinstance(step, BaseException):
            raise step
        return step

    def is_quiet(self) -> bool:
        return True

    def interrupt(self) -> None:
        pass

    def close(self) -> None:
        pass


class FakeRuntime(BlockingRuntime):
    def __init__(self) -> None:
        self.now = 0.0
        self.script: list[Step] = []
        self.requests: list[Request] = []
        self.connections = 0
        self.probe: Step = ok()  # the result of each probe, outside the script

    async def connect(
        self, host: str, port: int, tls: ssl.SSLContext | None, timeout: float
    ) -> Socket:
        self.connections += 1
        return _FakeSocket(self, "https" if tls else "http")

    def event(self) -> Event:
        return _VirtualEvent()

    async def sleep(self, seconds: float) -> None:
        self.now += seconds

    def next_step(self, request: Request) -> Step:
        if request.url.path == "/livez":
            return self.probe
        self.requests.append(request)
        return self.script.pop(0)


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
        return "".join(request.url.hostname or "" for request in self.fake.requests)

    def methods(self) -> list[str]:
        return [request.method for request in self.fake.requests]

    def headers(self, name: str) -> list[str]:
        return [request.headers.get(name, "") for request in self.fake.requests]

    def parameters(self, name: str) -> list[str]:
        return [dict(parse_qsl(request.url.query)).get(name, "") for request in self.fake.requests]

    def last_body(self) -> Any:
        return json.loads(self.fake.requests[-1].content)
