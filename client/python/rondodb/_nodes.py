"""What the client knows about each node, and the order in which it tries them."""

import ipaddress
import math
import random
import time
from urllib.parse import quote, urlsplit

from ._errors import InvalidArgumentError
from ._watchdog import SILENCE_LIMIT

_UNRESPONSIVE_PENALTY = 30  # seconds for which a node that did not answer ranks behind all others


def base_url(address: str, default_scheme: str) -> str:
    address = address.strip()
    if "@" in address:
        raise InvalidArgumentError("node address: leave out the user and the password")
    is_bare = "://" not in address
    invalid = InvalidArgumentError(f"node address {address!r}: use http://host:port")
    try:
        url = urlsplit(f"{default_scheme}://{address}" if is_bare else address)
        needs_port = url.port is None and is_bare
        (url.hostname or "").encode("idna")
    except ValueError as error:
        raise invalid from error
    if url.scheme not in ("http", "https") or not url.hostname or url.query or url.fragment:
        raise invalid
    host = url.netloc.rstrip(":") + (":7070" if needs_port else "")
    return f"{url.scheme}://{host}{url.path.rstrip('/')}"


def is_confidential(url: str) -> bool:
    """Report whether requests to a URL are encrypted, or stay on this machine."""
    if url.startswith("https:"):
        return True
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class Node:
    """One address. It is safe for concurrent use."""

    def __init__(self, url: str) -> None:
        self.url = url
        parts = urlsplit(url)
        self.uses_tls = parts.scheme == "https"
        self.host = (parts.hostname or "").encode("idna").decode()
        self.port = parts.port if parts.port is not None else 443 if self.uses_tls else 80
        name = f"[{self.host}]" if ":" in self.host else self.host
        self.authority = name if parts.port is None else f"{name}:{parts.port}"  # the Host header
        self.path = quote(parts.path, safe="/%:@!$&'()*+,;=")  # under which a proxy has the API
        self.clock_offset = 0.0  # the node's clock minus this machine's
        self.silent_until = 0.0  # the end of its _UNRESPONSIVE_PENALTY
        self._timed_out_at = -math.inf

    def excuses_timeout(self) -> bool:
        """Report whether a caller's timeout leaves the client at this node.

        It does so for SILENCE_LIMIT in each _UNRESPONSIVE_PENALTY, or callers with short timeouts
        would never leave a node whose disk has stalled.
        """
        now = time.monotonic()
        if now - self._timed_out_at > _UNRESPONSIVE_PENALTY:
            self._timed_out_at = now
        return now - self._timed_out_at < SILENCE_LIMIT

    def observe_clock(self, date: float, sent: float) -> None:
        """Correct the offset if it contradicts a Date header, which is rounded down to a second."""
        lowest = date - time.time()
        highest = date + 1 - sent
        self.clock_offset = min(max(self.clock_offset, lowest), highest)


class Rotation:
    """Decides in which order requests try the nodes. It is safe for concurrent use.

    Silence weighs more than a 5xx status. During a change of leader, all healthy nodes may respond
    with 503, and that must not send the client back to the stalled one.
    """

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes
        self.restart()

    def restart(self) -> None:
        """Start at a random node, so that processes with the same list do not all load one."""
        self.first = random.choice(self._nodes)

    def order(self) -> list[Node]:
        first = self.first
        return [first, *self._after(first)]

    def demote(self, node: Node) -> None:
        """Make later requests start at another node, unless they have left this one already."""
        # Threads that get here together choose the same node, so this needs no mutex.
        if self.first is node and len(self._nodes) > 1:
            self.first = self._after(node)[0]

    def demote_unresponsive(self, node: Node) -> None:
        node.silent_until = time.monotonic() + _UNRESPONSIVE_PENALTY
        self.demote(node)

    def _after(self, node: Node) -> list[Node]:
        start = self._nodes.index(node)
        others = self._nodes[start + 1 :] + self._nodes[:start]
        now = time.monotonic()
        return sorted(others, key=lambda other: now < other.silent_until)
