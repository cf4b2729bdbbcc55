from unittest import mock

import rondodb

from .fake import ScriptedTest, ok, problem, response

DELETED = '{"key":"a","context":"1"}'
RESET = '{"reset":true,"reason":"changes_lost","resume_token":"R"}'
TOKEN = '{"resume_token":"T"}'


def stream(*lines: str) -> bytes:
    return response(200, "\n".join(lines) + "\n")


class ChangesTest(ScriptedTest):
    def follow(self) -> list[object]:
        """Return the resets, and the size and token of each page, until there is no more."""
        seen: list[object] = []
        for page in self.db.changes("b", since="S", on_reset=seen.append):
            seen.append((len(page.changes), page.token))
            if not page.more:
                break
        return seen

    def test_resumes_from_the_last_token(self) -> None:
        self.script(stream(DELETED, '{"resume_token":"M","more":true}', DELETED), stream(TOKEN))
        self.assertEqual(self.follow(), [(1, "M"), (1, "T")])
        self.assertEqual(self.parameters("since"), ["S", "M"])

    def test_blocked_stream_reports_its_error(self) -> None:
        blocked = '{"resume_token":"B","more":true,"error":{"status":503,"code":"overloaded"}}'
        self.script(stream(blocked, TOKEN))
        seen: list[object] = []
        for page in self.db.changes(
            "b", since="S", on_reset=seen.append, on_error=lambda error: seen.append(error.code)
        ):
            seen.append(page.token)
            if not page.more:
                break
        self.assertEqual(seen, ["B", "overloaded", "T"])

    def test_local_lists_all_regions(self) -> None:
        self.script(stream(RESET), stream('{"keys":[]}'))
        for page in self.db.changes("b", r="local", on_reset=mock.Mock()):
            if not page.more:
                break
        self.assertEqual(self.parameters("r"), ["local", "each"])

    def test_full_page_has_the_previous_token(self) -> None:
        value = '{"content_type":"text/plain","version":"v","value":"' + "x" * (16 << 20) + '"}'
        large = '{"key":"a","context":"1","values":[' + value + "]}"
        self.script(stream(large, *[DELETED] * 5001, TOKEN))
        self.assertEqual(self.follow(), [(1, "S"), (5000, "S"), (1, "T")])

    def test_failed_listing_starts_over(self) -> None:
        keys = [{"key": "a", "context": "1"}]
        self.script(stream(DELETED, RESET), ok(keys=keys * 5001, cursor="c"))
        self.script(problem(400, "invalid_argument"), stream(RESET), ok(keys=keys))
        reset = [(0, ""), "changes_lost"]
        self.assertEqual(self.follow(), [*reset, (5000, ""), *reset, (1, "R")])
        self.assertEqual(set(self.parameters("r")), {"quorum"})

    def test_error_of_on_reset_ends_the_call(self) -> None:
        self.script(stream(RESET))
        with self.assertRaisesRegex(OSError, "disk full"):
            list(self.db.changes("b", on_reset=mock.Mock(side_effect=OSError("disk full"))))

    def test_on_reset_is_required(self) -> None:
        with self.assertRaisesRegex(rondodb.InvalidArgumentError, "on_reset"):
            next(self.db.changes("b", on_reset=mock.NonCallableMock()))
