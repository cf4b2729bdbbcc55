"""Counts of listings."""

from typing import Any

import rondodb

from .fake import ScriptedTest, ok


class CountTest(ScriptedTest):
    def test_follows_cursors(self) -> None:
        self.script(ok(count=2, cursor="x"), ok(count=0, cursor="y"), ok(count=3))
        self.assertEqual(self.db.count("b", by="tags", equals="db"), 5)
        self.assertEqual(self.parameters("cursor"), ["", "x", "y"])
        self.assertEqual(self.parameters("is"), ["db"] * 3)

    def test_infinite_bound_is_refused(self) -> None:
        with self.assertRaises(rondodb.InvalidArgumentError):
            self.db.count("b", by="score", end=float("inf"))
        with self.assertRaises(rondodb.InvalidArgumentError):
            self.db.find_page("b", "score", end=float("inf"))

    def test_missing_value_does_not_count_all_keys(self) -> None:
        missing: list[Any] = [None, (), []]
        for equals in missing:
            with self.assertRaises(rondodb.InvalidArgumentError):
                self.db.count("b", by="tags", equals=equals)

    def test_error_for_a_list_asks_for_a_tuple(self) -> None:
        equals: Any = ["acme", "open"]
        with self.assertRaisesRegex(rondodb.InvalidArgumentError, "use a tuple"):
            self.db.count("b", by="tenant,status", equals=equals)
