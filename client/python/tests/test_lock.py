"""What happens between a lock's holder and its background work."""

from collections.abc import Callable
from unittest import mock

from rondodb._runtime import Work

from .fake import ScriptedTest, ok


class BackgroundTest(ScriptedTest):
    def test_interrupt_while_the_renewals_start_releases_the_lock(self) -> None:
        spawn = self.fake.spawn
        interrupts = [KeyboardInterrupt]

        def spawn_and_interrupt(work: Work, on_done: Callable[[], None]) -> None:
            spawn(work, on_done)
            if interrupts:
                raise interrupts.pop()

        self.script(ok(), ok())
        with mock.patch.object(self.fake, "spawn", spawn_and_interrupt):
            self.assertRaises(KeyboardInterrupt, self.enterContext, self.db.lock("b", "k"))
        self.assertEqual(self.methods(), ["PUT", "DELETE"])

    def test_release_does_not_wait_for_threads_when_the_interpreter_exits(self) -> None:
        self.script(ok())
        with self.db.lock("b", "k"):
            self.enterContext(mock.patch("sys.is_finalizing", lambda: True))
        self.assertEqual(self.methods(), ["PUT"])
