from unittest import mock

import rondodb
from rondodb._failover import Cluster
from rondodb._limiter import Call

from .fake import ScriptedTest, ok, problem


class OverloadTest(ScriptedTest):
    ROUNDS = 12  # within the default time limit; another one would have less than 0.3 s

    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch("random.uniform", lambda low, high: low + 0.25 * (high - low)))

    def test_write_is_retried_with_jitter_while_there_is_time_for_an_answer(self) -> None:
        for once in (False, True):
            began = self.fake.now
            self.script(*[problem(503, "overloaded")] * 3 * self.ROUNDS)
            with self.assertRaisesRegex(rondodb.NotAppliedError, "overloaded"):
                self.db.put("b", "k", 1, once=once)
            self.assertAlmostEqual(self.fake.now - began, 1.25 * (self.ROUNDS - 1), delta=0.1)

    def test_batch_keeps_its_refusals_at_the_time_limit(self) -> None:
        refusal = {"status": 503, "code": "overloaded", "outcome": "not_applied"}
        self.script(*[ok(results=[refusal])] * 3 * self.ROUNDS)
        [result] = self.db.batch("b", [rondodb.Delete("k")])
        self.assertIsInstance(result, rondodb.NotAppliedError)

    def test_batch_uses_its_time_after_whole_requests_were_refused(self) -> None:
        refusal = {"status": 503, "code": "overloaded", "outcome": "not_applied"}
        self.script(
            *[problem(503, "overloaded")] * 3 * 6,
            *[ok(results=[refusal])] * 3,
            ok(results=[{"status": 404, "code": "key_not_found"}]),
        )
        [result] = self.db.batch("b", [rondodb.Get("k")])
        self.assertNotIsInstance(result, rondodb.RondoError)

    def test_get_all_retries_a_refusal_late_in_the_call(self) -> None:
        missing = {"status": 404, "code": "key_not_found"}
        refusal = {"status": 503, "code": "overloaded", "outcome": "not_applied"}
        self.script(*[ok(results=[missing] * 1000)] * 2, *[ok(results=[refusal])] * 3)
        self.script(ok(results=[missing]))
        note_progress = Call.note_progress

        def take_ten_seconds(call: Call, at: float) -> None:
            self.fake.now += 10
            note_progress(call, self.fake.now)

        with mock.patch.object(Call, "note_progress", take_ten_seconds):
            self.assertEqual(len(self.db.get_all("b", map(str, range(2001)))), 2001)

    def test_update_reads_again_after_overload(self) -> None:
        read = ok(context="vclock", values=[])
        self.script(read, *[problem(503, "overloaded")] * 3, read, ok())
        merge = mock.Mock(return_value=1)
        self.db.update("b", "k", merge)
        self.assertEqual(merge.call_count, 2)

    def test_refusal_is_reported_if_another_call_keeps_the_slot(self) -> None:
        for once in (False, True):
            self.script(problem(503, "overloaded"))
            db = rondodb.Client("a", max_in_flight=1)

            async def take_slot(cluster: Cluster, call: Call, retry_after: float) -> bool:
                self.assertIsNotNone(cluster.pool().requests.try_acquire())
                self.fake.now = call.deadline
                return True

            with mock.patch.object(Cluster, "wait_after_overload", take_slot):
                with self.assertRaisesRegex(rondodb.NotAppliedError, "overloaded"):
                    db.put("b", "k", 1, once=once)
