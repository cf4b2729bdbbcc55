"""What a client cannot share between processes or event loops."""

import ssl
import threading
from collections.abc import Callable

from ._http import Connection
from ._limiter import Limiter
from ._nodes import Node
from ._runtime import Event, Runtime, Work
from ._session import Session
from ._watchdog import Watchdog


class Pool:
    """The connections, limiters and background work of one process and event loop.

    No request waits for a slot while it holds another, and none holds one while the application's
    code runs, so calls cannot deadlock. Watches take no slot. It is safe for concurrent use.
    """

    def __init__(self, runtime: Runtime, max_in_flight: int) -> None:
        self.watchdog = Watchdog(runtime)
        self.requests = Limiter(runtime, max_in_flight, self.watchdog)
        # For renewals and releases of locks, which a burst of other calls must not delay.
        self.leases = Limiter(runtime, max_in_flight)
        # For long polls. A waiter for a lock that gets no slot polls with ordinary requests.
        self.polls = Limiter(runtime, max_in_flight)
        # For each watch, the function that ends it, and its session.
        self.watches: dict[Callable[[], None], Session | None] = {}
        self.probed: set[Node] = set()  # see Cluster._probe
        self.generation = 0  # connections of earlier generations are not reused

        self._runtime = runtime
        self._max_idle = 2 * max_in_flight  # for all nodes together
        self._mutex = threading.Lock()  # guards _idle and generation
        self._idle: list[Connection] = []  # the most recently used is last
        self._cleanups: set[Event] = set()
        self._shutdown_hook = runtime.at_shutdown(self.close)

    def take(self, node: Node, tls: Callable[[], ssl.SSLContext]) -> Connection:
        while connection := self._take_idle(node):
            if connection.is_fresh():
                return connection
            connection.close()
        return Connection(self._runtime, node, tls)

    def _take_idle(self, node: Node) -> Connection | None:
        with self._mutex:
            for position in reversed(range(len(self._idle))):
                if self._idle[position].node is node:
                    return self._idle.pop(position)
        return None

    def give_back(self, connection: Connection, generation: int) -> None:
        with self._mutex:
            if generation == self.generation and connection.is_reusable:
                self._idle.append(connection)
                if len(self._idle) <= self._max_idle:
                    return
                connection = self._idle.pop(0)
        connection.close()

    def disconnect(self) -> None:
        """Close the idle connections now, and the others when their requests end."""
        with self._mutex:
            self.generation += 1
            idle = self._idle
            self._idle = []
        for connection in idle:
            connection.close()

    def clean_up(self, work: Work) -> Event:
        """Run work where no cancellation of the caller reaches it. The event is set at its end."""
        done = self._runtime.event()

        def finish() -> None:
            self._cleanups.discard(done)
            done.set()

        self._cleanups.add(done)
        try:
            self._runtime.spawn(work, finish)
        except RuntimeError:  # there is no thread or no event loop, so close must not wait
            finish()
            raise
        return done

    def stop_watches(self, session: Session) -> None:
        for stop, owner in self.watches.copy().items():
            if owner is session:
                stop()

    async def close(self) -> None:
        """End the watches, close the connections, and wait for all cleanups."""
        for stop in self.watches.copy():
            stop()
        self.disconnect()
        while cleanups := self._cleanups.copy():
            for done in cleanups:
                await done.wait(None)
            self.disconnect()  # the release of a lock has used a connection
        await self._runtime.sleep(0)  # an event loop closes sockets in its next turn
