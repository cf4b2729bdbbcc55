"""Notices attempts whose node has become silent."""

import time
from collections.abc import Callable

from ._runtime import Runtime

# A node is judged by fixed durations, never by the time that a caller happens to have.
SILENCE_LIMIT = 2.0  # seconds without a byte of the response


class Watchdog:
    """Calls functions that are overdue. It is safe for concurrent use.

    In an event loop, it has a timer. A blocked thread has none, so those that would suffer from its
    silent node must call check: before they choose a node, and while they wait for a slot.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._loop = runtime.loop()
        self._due: dict[Callable[[], None], float] = {}
        self._has_timer = False

    def start(self, on_silence: Callable[[], None], long_poll: float = 0) -> None:
        """Start or restart the wait."""
        self.stop(on_silence)
        self._due[on_silence] = time.monotonic() + SILENCE_LIMIT + long_poll
        if not self._has_timer:
            self._run_timer()

    def stop(self, on_silence: Callable[[], None]) -> None:
        """End the wait, and call the function if it is overdue."""
        due = self._due.pop(on_silence, None)
        if due is not None and due <= time.monotonic():
            on_silence()

    def check(self) -> float:
        """Call the overdue functions, and return the seconds until there can be another."""
        now = time.monotonic()
        pause = SILENCE_LIMIT
        for on_silence, due in self._due.copy().items():
            if due <= now:
                self.stop(on_silence)
            else:
                pause = min(pause, due - now)
        return pause

    def _run_timer(self) -> None:
        self._has_timer = bool(self._due)
        if self._loop and self._due:
            self._loop.call_later(self.check(), self._run_timer)
