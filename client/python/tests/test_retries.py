import pickle
import uuid
from collections.abc import Iterator
from unittest import mock

import rondodb

from .fake import BROKEN, REFUSED, SILENT, ScriptedTest, ok, problem, response

UNAVAILABLE = problem(503, "quorum_unavailable")
CONFLICT = problem(412, "precondition_failed")
AN_HOUR_AHEAD = "Fri, 02 Jan 1970 01:00:00 GMT"


class FailoverTest(ScriptedTest):
    def test_write_that_was_not_applied_moves_on(self) -> None:
        self.script(REFUSED, UNAVAILABLE, ok(), ok())
        self.db.put("b", "k", 1)
        self.db.put("b", "k", 2)
        self.assertEqual(self.hosts(), "abcc")

    def test_write_that_may_be_applied_is_not_repeated(self) -> None:
        html = {"Content-Type": "text/html"}
        pages = [response(status, "<p>", **html) for status in (200, 408, 502)]
        self.script(BROKEN, SILENT, *pages)
        for _ in range(5):
            self.assertRaises(rondodb.OutcomeUnknownError, self.db.put, "b", "k", 1)

    def test_write_waits_for_a_slow_node_and_then_leaves_it(self) -> None:
        self.script(10.0, ok())
        self.db.put("b", "k", 1)
        self.db.put("b", "k", 2)
        self.assertEqual(self.hosts(), "ab")

    def test_read_leaves_a_silent_node(self) -> None:
        self.script(SILENT, ok())
        self.db.get("b", "k")
        self.assertEqual(self.fake.now, 2)

    def test_silent_node_ranks_behind_refusing_ones(self) -> None:
        self.script(SILENT, UNAVAILABLE, ok(), UNAVAILABLE, ok())
        self.db.get("b", "k")
        self.db.get("b", "k")
        self.assertEqual(self.hosts(), "abccb")

    def test_short_timeout_is_not_held_against_a_node(self) -> None:
        db = rondodb.Client("a,b,c", timeout=0.1)
        unknown = {"status": 504, "outcome": "unknown"}
        self.script(SILENT, response(504), ok(results=[unknown]), ok())
        for _ in range(2):
            self.assertRaises(rondodb.OutcomeUnknownError, db.put, "b", "k", 1)
        db.batch("b", [rondodb.Delete("k")])
        db.close()  # waits for the probe
        db.put("b", "k", 1)
        self.assertEqual(self.hosts(), "aaaa")

    def test_node_that_keeps_timing_out_is_left(self) -> None:
        db = rondodb.Client("a,b,c", timeout=1)
        self.script(response(504), response(504), ok())
        self.assertRaises(rondodb.OutcomeUnknownError, db.put, "b", "k", 1)
        with mock.patch("rondodb._nodes.SILENCE_LIMIT", 0):
            self.assertRaises(rondodb.OutcomeUnknownError, db.put, "b", "k", 1)
        db.put("b", "k", 1)
        self.assertEqual(self.hosts(), "aab")

    def test_interruption_is_not_held_against_a_node(self) -> None:
        self.script(KeyboardInterrupt(), ok())
        self.assertRaises(KeyboardInterrupt, self.db.put, "b", "k", 1)
        self.db.close()
        self.db.put("b", "k", 1)
        self.assertEqual(self.hosts(), "aa")

    def test_short_timeout_still_leaves_a_frozen_node(self) -> None:
        db = rondodb.Client("a,b,c", timeout=0.1)
        self.fake.probe = TimeoutError("timed out")
        self.script(SILENT, ok())
        self.assertRaises(rondodb.OutcomeUnknownError, db.put, "b", "k", 1)
        db.close()
        db.put("b", "k", 1)
        self.assertEqual(self.hosts(), "ab")

    def test_read_returns_to_a_slow_node(self) -> None:
        self.script(4.0, 4.0, REFUSED, 4.0)
        self.db.get("b", "k")
        self.assertEqual(self.hosts(), "abca")

    def test_slow_read_succeeds_with_many_nodes(self) -> None:
        self.script(*[4.0] * 4)
        rondodb.Client(list("abcdefghij")).get("b", "k")

    def test_time_limit_covers_all_nodes(self) -> None:
        self.script(SILENT, SILENT)
        self.assertRaises(rondodb.NotAppliedError, rondodb.Client("a,b,c", timeout=3).get, "b", "k")
        self.assertEqual(self.fake.now, 3)

    def test_single_address_reconnects_once_a_second(self) -> None:
        db = rondodb.Client("balancer")
        for _ in range(4):
            self.script(UNAVAILABLE)
            self.assertRaises(rondodb.NotAppliedError, db.get, "b", "k")
        self.assertEqual(self.fake.connections, 2)

    def test_deadline_follows_the_clock_of_the_node(self) -> None:
        late = problem(504, "deadline_passed", Date=AN_HOUR_AHEAD)
        self.script(late, ok(), ok())
        db = rondodb.Client("a")
        db.put("b", "k", 1)
        db.put("b", "k", 2)
        want = ["1970-01-02T00:00:17.000Z", "", "1970-01-02T01:00:17.000Z"]
        self.assertEqual(self.parameters("deadline"), want)

    def test_error_can_be_sent_to_another_process(self) -> None:
        self.script(CONFLICT)
        with self.assertRaises(rondodb.PreconditionFailedError) as raised:
            self.db.put("b", "k", 1, if_absent=True)
        self.assertEqual(pickle.loads(pickle.dumps(raised.exception)).status, 412)


class IdempotencyTest(ScriptedTest):
    def test_key_is_kept_once_an_attempt_is_uncertain(self) -> None:
        self.script(UNAVAILABLE, BROKEN, REFUSED, ok())
        rondodb.Client("a").put("b", "k", 1, once=True)
        first, *others = self.headers("Idempotency-Key")
        self.assertNotIn(first, others)
        self.assertEqual(len(set(others)), 1)

    def test_failed_condition_after_a_lost_response(self) -> None:
        self.script(BROKEN, CONFLICT, BROKEN, CONFLICT)
        self.assertRaises(rondodb.OutcomeUnknownError, self.db.put, "b", "k", 1, if_absent=True)
        self.assertRaises(rondodb.PreconditionFailedError, self.db.put, "b", "k", 1, if_match="5")

    def test_wrong_clock_is_corrected(self) -> None:
        self.script(problem(409, "outcome_expired", Date=AN_HOUR_AHEAD), ok())
        self.db.put("b", "k", 1, once=True)
        key = uuid.UUID(self.headers("Idempotency-Key")[1].strip('"').split("/")[1])
        self.assertEqual(key.version, 7)
        self.assertEqual(key.int >> 80, 90_000_500)

    def test_uncertain_write_gets_no_new_key(self) -> None:
        self.script(BROKEN, problem(409, "outcome_expired"))
        self.assertRaises(rondodb.OutcomeUnknownError, self.db.put, "b", "k", 1, once=True)

    def test_transaction_is_not_resent_after_a_suspension(self) -> None:
        self.script(BROKEN)
        with mock.patch("time.time", lambda: 86400 + 600 * len(self.fake.requests)):
            with self.assertRaises(rondodb.OutcomeUnknownError):
                self.db.commit([("b", rondodb.Delete("k"))])

    def test_forked_process_chooses_its_own_node(self) -> None:
        self.script(ok())
        with mock.patch("os.getpid", lambda: -1), mock.patch("random.choice", lambda n: n[-1]):
            self.db.get("b", "k")
        self.assertEqual(self.hosts(), "c")

    def test_forked_process_shares_no_sender_or_connection(self) -> None:
        self.script(ok(), ok())
        self.db.put("b", "k", 1, once=True)
        with mock.patch("os.getpid", lambda: -1):
            self.db.put("b", "k", 1, once=True)
        parent, child = (key.split("/")[0] for key in self.headers("Idempotency-Key"))
        self.assertNotEqual(parent, child)
        self.assertEqual(self.fake.connections, 2)


class CompoundCallTest(ScriptedTest):
    def test_update_outlasts_conflicts_but_not_an_unknown_outcome(self) -> None:
        self.script(*[ok(), CONFLICT] * 20, ok(context="vector"), BROKEN)
        self.assertRaises(rondodb.OutcomeUnknownError, self.db.update, "b", "k", lambda _: 1)

    def test_batch_resends_only_what_was_not_applied(self) -> None:
        results = [{"status": 503, "outcome": outcome} for outcome in ("unknown", "not_applied")]
        self.script(ok(results=results), BROKEN)
        errors = self.db.batch("b", [rondodb.Delete("x"), rondodb.Delete("y")])
        self.assertEqual(self.last_body(), [{"delete": "y"}])
        self.assertIsInstance(errors[1], rondodb.OutcomeUnknownError)

    def test_time_limit_of_a_batch_begins_after_its_iterator(self) -> None:
        def slow() -> Iterator[rondodb.Operation]:
            self.fake.now += 60
            yield rondodb.Delete("k")

        self.script(ok(results=[{"status": 200}]))
        self.assertIsInstance(self.db.batch("b", slow())[0], rondodb.WriteResult)

    def test_get_all_asks_again_for_what_did_not_fit(self) -> None:
        found = {"status": 200}
        self.script(ok(results=[found, {"status": 413, "code": "too_large"}]), ok(results=[found]))
        self.assertEqual([o.key for o in self.db.get_all("b", ["x", "y", "x"])], ["x", "y", "x"])

    def test_incomplete_delete_by_prefix_is_unknown(self) -> None:
        for body in '{"deleted":1}\n', '{"done":true,"error":"no quorum"}\n':
            self.script(response(200, body))
            self.assertRaises(rondodb.OutcomeUnknownError, self.db.delete_prefix, "b", "a/")

    def test_session_forgets_the_revision_of_an_absent_key(self) -> None:
        for context in "8", "none":  # before and after its tombstone is collected
            absent = response(404, '{"code":"key_not_found","context":"%s"}' % context)
            self.script(ok(), absent, ok())
            session = self.db.session()
            session.put("b", "k", 1)
            session.get("b", "k")
            session.put("b", "k", 1)
            self.assertEqual(self.headers("Rondo-Context")[-1], "none")

    def test_watch_resumes_without_an_incomplete_line(self) -> None:
        change = '{"key":"%s","values":[{"value":1,"content_type":"application/json"}]}'
        self.script(response(200, '{"resume_token":"t"}\n' + change % "cut"))
        self.script(response(200, change % "whole" + "\n"))
        self.assertEqual(next(self.db.watch("b")).key, "whole")
        self.assertEqual(self.parameters("since"), ["", "t"])

    def test_closing_a_session_ends_only_its_own_watches(self) -> None:
        change = '{"key":"%s","values":[{"value":1,"content_type":"application/json"}]}\n'
        session = self.db.session()
        watches = [self.db.watch("b"), session.watch("b")]
        for watch in watches:
            self.script(response(200, change % "first" + change % "second"))
            next(watch)
        session.close()
        self.assertEqual(next(watches[0]).key, "second")
        self.assertIsNone(next(watches[1], None))

    def test_watch_reports_temporary_errors_and_raises_others(self) -> None:
        self.script(REFUSED, problem(403, "permission_denied"))
        errors: list[rondodb.RondoError] = []
        with self.assertRaisesRegex(rondodb.NotAppliedError, "permission_denied"):
            next(rondodb.Client("a").watch("b", on_error=errors.append))
        self.assertEqual([error.code for error in errors], ["unreachable"])

    def test_watch_reports_only_a_repeated_drop_between_two_pages(self) -> None:
        values = [{"value": 1, "content_type": "application/json"}]
        key = {"key": "k", "context": "1", "values": values}
        for drops in (1, 2):
            for _ in range(drops):
                self.script(response(200, '{"reset":true}\n'))
                self.script(ok(keys=[key], cursor="c"), problem(400, "invalid_argument"))
            self.script(response(200, '{"reset":true}\n'), ok(keys=[]))
            errors: list[rondodb.RondoError] = []
            watch = self.db.watch("b", on_error=errors.append)
            self.assertEqual([next(watch).exists, next(watch).exists], [True, False])
            self.assertEqual(len(errors), drops - 1)

    def test_lock_without_waiting(self) -> None:
        self.script(CONFLICT)
        self.assertRaises(rondodb.LockHeldError, self.enterContext, self.db.lock("b", "k", wait=0))

    def test_lock_works_if_every_node_is_slow(self) -> None:
        self.script(3.0, 3.0, 3.0, 3.0)  # the default lease allows 5 s for a round
        with self.db.lock("b", "k") as lock:
            self.assertFalse(lock.lost)

    def test_long_lease_does_not_prolong_the_wait(self) -> None:
        self.script(*[problem(503, "writes_paused", **{"Retry-After": "8"})] * 2)
        lock = rondodb.Client("a").lock("b", "k", ttl=3600, wait=10)
        self.assertRaisesRegex(rondodb.NotAppliedError, "writes_paused", self.enterContext, lock)
        self.assertEqual(self.fake.now, 8)

    def test_failed_attempt_that_may_have_taken_the_lock_is_undone(self) -> None:
        self.script(SILENT, ok(context="9", replayed=True), ok())
        with rondodb.Client("a") as db:
            lock = db.lock("b", "k", wait=0)
            self.assertRaises(rondodb.OutcomeUnknownError, self.enterContext, lock)
        first, replay, _ = self.headers("Idempotency-Key")
        self.assertEqual(replay, first)
        self.assertEqual(self.fake.requests[-1].method, "DELETE")
        self.assertEqual(self.headers("If-Match")[-1], '"9"')

    def test_failed_release_is_only_logged(self) -> None:
        self.script(ok(), problem(403, "permission_denied"))
        with self.assertLogs("rondodb", "WARNING"), self.db.lock("b", "k", ttl=4000):
            pass

    def test_lock_is_lost_after_a_pause(self) -> None:
        self.script(ok())
        with self.assertRaises(rondodb.LockLostError), self.db.lock("b", "k", ttl=4000) as lock:
            self.assertFalse(lock.lost)
            self.fake.now += 3000
            self.assertTrue(lock.lost)

    def test_lost_lock_does_not_hide_an_exception(self) -> None:
        self.script(ok(), CONFLICT)
        with self.assertRaises(KeyError), self.db.lock("b", "k", ttl=4000):
            raise KeyError
