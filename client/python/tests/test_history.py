"""Reads of the past, and undo."""

import json
from datetime import datetime

import rondodb

from .fake import BROKEN, ScriptedTest, ok, problem, response

TIME = "2027-01-05T10:00:00.123456789Z"


class HistoryTest(ScriptedTest):
    def test_times_include_the_version_that_they_are_from(self) -> None:
        self.script(ok(versions=[], cursor="x"), ok(versions=[{"modified": TIME, "deleted": True}]))
        [version] = self.db.history("b", "k")
        self.assertTrue(version.deleted)
        self.assertEqual(self.parameters("cursor"), ["", "x"])

        self.script(ok(), ok(), ok(keys=[]))
        self.db.get("b", "k", at=version)
        self.db.get("b", "k", at=version.modified)
        list(self.db.list_changed("b", since=version.modified))
        self.assertEqual(self.parameters("at")[2:4], [TIME, "2027-01-05T10:00:00.123456999Z"])
        self.assertEqual(self.parameters("changed_since")[4], "2027-01-05T10:00:00.123456000Z")

    def test_time_needs_a_zone(self) -> None:
        with self.assertRaisesRegex(rondodb.InvalidArgumentError, "time zone"):
            self.db.count("b", at=datetime(2027, 1, 5))

    def test_past_is_outside_the_session(self) -> None:
        self.script(ok(context="now"), ok(), ok(results=[{"status": 200, "context": "7"}]), ok())
        session = self.db.session()
        session.get("b", "k")
        session.get("b", "k", at=TIME)
        session.get_all("b", ["k"], at=TIME)
        self.assertEqual(self.last_body(), [{"get": "k"}])
        session.delete("b", "k")
        self.assertEqual(self.parameters("at"), ["", TIME, TIME, ""])
        self.assertEqual(self.headers("Rondo-Context"), ["", "", "", "now"])

    def test_undo_starts_once_and_waits(self) -> None:
        running = ok(id="j", state="running")
        self.script(BROKEN, running, running, ok(id="j", state="succeeded"))
        db = rondodb.Client("a,b,c", timeout=3)
        self.assertEqual(db.undo("b", since="20m", keys=["k", b"\xff"])["state"], "succeeded")
        self.assertEqual(self.methods(), ["POST", "POST", "GET", "GET"])
        self.assertEqual(len(set(self.headers("Idempotency-Key")[:2])), 1)
        body = json.loads(self.fake.requests[0].content)
        self.assertEqual(body["keys"], ["k", {"base64": "/w=="}])
        self.assertEqual(self.parameters("timeout")[2:], ["", ""])

    def test_unfinished_undo_may_have_written(self) -> None:
        running = ok(id="j", state="running")
        failed = {"id": "j", "state": "failed"}
        refusal = {"code": "job_failed", "outcome": "not_applied", "job": failed}
        for steps in (
            [running, ok(**failed)],
            [running, problem(403, "permission_denied")],
            [response(409, json.dumps(refusal))],
        ):
            self.script(*steps)
            with self.assertRaises(rondodb.OutcomeUnknownError) as caught:
                self.db.undo("b", since="20m")
            self.assertEqual(caught.exception.problem["job"]["id"], "j")
