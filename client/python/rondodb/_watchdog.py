"""Notices attempts whose node has become silent."""

import threading
import time
from collections.abc import Callable

from ._runtime import Runtime

# A node is judged by fixed durations, never by the time that a caller happens to have.
SILENCE_LIMIT = 2.0  # seconds without a byte of the response


class Watchdog:
    """Calls functions that are overdue. It is safe for concurrent use.

    Without an event loop, a timer takes a thread, which a program with only one should not get. So
    callers check before they choose a node, and the timer is off until one has to wait for a slot.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._loop = runtime.loop()
        self._due: dict[Callable[[], None], float] = {}
        self._needs_timer = self._loop is not None
        self._timer = threading.Lock()  # is held while one is pending

    def start(self, on_silence: Callable[[], None], long_poll: float = 0) -> None:
        """Start or restart the wait."""
        self.stop(on_silence)
        self._due[on_silence] = time.monotonic() + SILENCE_LIMIT + long_poll
        if self._needs_timer:
            self.start_timer()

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

    def start_timer(self) -> None:
        """Check in the background from now on."""
        self._needs_timer = True
        if not self._due or not self._timer.acquire(blocking=False):
            return
        if self._loop:
            self._loop.call_later(self.check(), self._on_timer)
            return
        thread = threading.Timer(self.check(), self._on_timer)
        thread.daemon = True
        try:
            thread.start()
        except RuntimeError:  # there is no thread for it; the next attempt asks again
            self._timer.release()

    def _on_timer(self) -> None:
        self._timer.release()
        self.start_timer()
