"""HTTP/1.1 on a Socket, without retries, redirects or proxies. httptools parses the responses."""

import math
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import httptools

from ._nodes import Node
from ._runtime import Runtime
from ._sockets import MIN_TIMEOUT, Socket

_MAX_IDLE_TIME = 90.0  # seconds; less than nodes allow, so that none closes it under a request
_MAX_JOINED_BODY = 64 << 10  # a larger body is not copied to be sent along with the head


class ConnectError(OSError):
    """No part of the request was sent."""


class ConnectTimeoutError(ConnectError, TimeoutError):
    """The node has not accepted the connection in time."""


@dataclass(slots=True)
class Timeouts:
    connect: float  # seconds, with the TLS handshake
    silence: float  # seconds in which no byte can be sent or received
    deadline: float = math.inf  # a value of time.monotonic

    def limit(self, wait: float) -> float:
        """Shorten a wait to the deadline."""
        return max(min(wait, self.deadline - time.monotonic()), MIN_TIMEOUT)


@dataclass(slots=True)
class Response:
    status: int = 0  # until all headers have arrived
    reason: bytes = b""
    headers: dict[bytes, bytes] = field(default_factory=dict)  # the names are in lower case
    parts: list[bytes] = field(default_factory=list)  # of the body, until they are read
    is_complete: bool = False

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def header(self, name: bytes) -> str:
        return self.headers.get(name, b"").decode("latin-1")


class _Parser:
    """Fills in the response to each request of a connection. httptools calls the methods on_*."""

    def __init__(self) -> None:
        self.response = Response()
        self.is_reusable = True
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Parse the next bytes, or b"" for the end of the connection."""
        response = self.response
        if not data:
            self.is_reusable = False
            has_length = response.headers.keys() & {b"content-length", b"transfer-encoding"}
            if not response.status or has_length:
                raise ConnectionError("the connection was closed before the end of the response")
            response.is_complete = True
            return
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self.is_reusable = False
            # httptools wraps what a signal handler raises in a callback, such as KeyboardInterrupt.
            if isinstance(error, httptools.HttpParserCallbackError) and error.__context__:
                raise error.__context__ from None
            if not response.is_complete:
                raise ConnectionError(f"the response is not HTTP: {error}") from error

    def on_message_begin(self) -> None:
        if self.response.is_complete:  # no request has asked for this one
            self.is_reusable = False
            self.response = Response()

    def on_status(self, reason: bytes) -> None:
        self.response.reason += reason

    def on_header(self, name: bytes, value: bytes) -> None:
        self.response.headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if status < 200:  # the real response follows
            self.response.reason = b""
            self.response.headers.clear()
            return
        self.response.status = status
        if not self._parser.should_keep_alive():
            self.is_reusable = False

    def on_body(self, part: bytes) -> None:
        self.response.parts.append(part)

    def on_message_complete(self) -> None:
        self.response.is_complete = self.response.status != 0


class Connection:
    """Carries one request at a time to a node, and connects for the first. It raises OSError."""

    _socket: Socket  # once it is connected
    _response: Response  # once a request is sent

    def __init__(self, runtime: Runtime, node: Node, tls: Callable[[], ssl.SSLContext]) -> None:
        self.node = node
        self._runtime = runtime
        self._tls = tls() if node.uses_tls else None
        self._parser = _Parser()
        self._is_connected = False
        self._last_used = 0.0

    @property
    def is_reusable(self) -> bool:
        """Whether its last response, once that is read, allows another request."""
        return self._parser.is_reusable

    def is_fresh(self) -> bool:
        """Report whether an idle connection can carry a request, as far as this side can know."""
        return time.monotonic() - self._last_used < _MAX_IDLE_TIME and self._socket.is_quiet()

    async def send(
        self, method: str, target: str, headers: dict[str, str], body: bytes | None, times: Timeouts
    ) -> Response:
        """Return once the response's headers have arrived. The caller has validated all text."""
        head = f"{method} {self.node.path}{target} HTTP/1.1\r\nHost: {self.node.authority}\r\n"
        for name, value in headers.items():
            head += name + ": " + value + "\r\n"  # formatting would give the name of an enum
        if body is not None:
            head += f"Content-Length: {len(body)}\r\n"
        data = head.encode("ascii") + b"\r\n"
        if not self._is_connected:
            await self._connect(times)

        response = Response()
        self._response = response
        self._parser.response = response
        try:
            if body and len(body) > _MAX_JOINED_BODY:
                await self._write(data, times)
                await self._write(body, times)
            else:
                await self._write(data + (body or b""), times)
        except (ConnectionError, ssl.SSLEOFError):
            self._parser.is_reusable = False  # a refusal may have arrived before it broke
        while not response.status:
            await self._receive(times)
        return response

    async def read(self, times: Timeouts) -> bytes:
        """Return the next part of the response's body, or b"" at its end."""
        response = self._response
        while not response.parts and not response.is_complete:
            await self._receive(times)
        data = b"".join(response.parts)
        response.parts.clear()
        return data

    async def read_all(self, times: Timeouts, on_progress: Callable[[], None]) -> bytes:
        """Return the whole body of the response."""
        response = self._response
        while not response.is_complete:
            on_progress()
            await self._receive(times)
        self._last_used = time.monotonic()
        return await self.read(times)

    def interrupt(self) -> None:
        """Make a read in another thread or task fail. That one must still close the connection."""
        self._socket.interrupt()

    def close(self) -> None:
        """Close the socket, which also cancels a request. A cancelled task can still do that."""
        if self._is_connected:
            self._socket.close()

    async def _connect(self, times: Timeouts) -> None:
        if self._tls:
            self._tls.set_alpn_protocols(["http/1.1"])  # the application's context may offer HTTP/2
        node = self.node
        timeout = times.limit(times.connect)
        try:
            self._socket = await self._runtime.connect(node.host, node.port, self._tls, timeout)
        except OSError as error:
            kind = ConnectTimeoutError if isinstance(error, TimeoutError) else ConnectError
            raise kind(str(error) or type(error).__name__) from error
        self._is_connected = True

    async def _write(self, data: bytes, times: Timeouts) -> None:
        rest = memoryview(data)
        while rest := rest[await self._socket.send(rest, times.limit(times.silence)) :]:
            if time.monotonic() > times.deadline:
                raise TimeoutError("timed out during the request")

    async def _receive(self, times: Timeouts) -> None:
        self._parser.feed(await self._socket.receive(times.limit(times.silence)))
        if not self._response.is_complete and time.monotonic() > times.deadline:
            raise TimeoutError("timed out during the response")
