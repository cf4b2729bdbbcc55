import collections
import datetime
import enum
import math
from typing import Any

import rondodb
from rondodb._wire import parse

from .fake import ScriptedTest, ok

EXPIRES = "2030-01-02T03:04:05.123456789Z"


class Color(str, enum.Enum):
    RED = "red"


def stored(value: object, content_type: str = "application/json", **fields: str) -> dict[str, Any]:
    return {"value": value, "content_type": content_type} | fields


class EncodingTest(ScriptedTest):
    def test_what_would_come_back_differently_is_refused(self) -> None:
        circular: list[object] = []
        circular.append(circular)
        values = [(1,), {1: 2}, Color.RED, collections.Counter("a"), bytearray(1), [b""], {1}]
        for value in [*values, math.nan, "\ud83d\ude00", datetime.date.min, circular]:
            with self.subTest(ascii(value)), self.assertRaises(rondodb.InvalidArgumentError):
                self.db.put("b", "k", value)

    def test_type_that_nodes_ignore_is_refused(self) -> None:
        with self.assertRaises(rondodb.InvalidArgumentError):
            self.db.put("b", "k", "1", content_type="text/plain;charset=UTF-8")

    def test_type_is_always_sent(self) -> None:
        self.script(ok(), ok())
        self.db.put("b", "k", b"1")
        self.db.put("b", "k", 1)
        want = ["application/octet-stream", "application/json"]
        self.assertEqual(self.headers("Content-Type"), want)

    def test_transaction_sends_the_type(self) -> None:
        def write(txn: rondodb.Txn) -> None:
            txn.put("b", "bytes", b"1")
            txn.put("b", "number", 1)

        self.script(ok(results=[{}, {}]))
        self.db.transact([], write)
        types = [operation["content_type"] for operation in self.last_body()]
        self.assertEqual(types, ["application/octet-stream", "application/json"])

    def test_text_in_base64_is_text(self) -> None:
        self.script(ok(values=[{"base64": "AAE=", "content_type": "text/plain"}]))
        self.assertEqual(self.db.get("b", "k").value, "\0\1")

    def test_json_default_applies_to_batches_too(self) -> None:
        db = rondodb.Client("a", json_default=str)
        value = {"day": datetime.date.min}
        self.script(ok(), ok(results=[{"status": 200}]))
        db.put("b", "k", value)
        self.assertEqual(self.last_body(), {"day": "0001-01-01"})
        db.batch("b", [rondodb.Put("k", value)])
        self.assertEqual(self.last_body()[0]["value"], {"day": "0001-01-01"})

    def test_enums_stand_for_their_values(self) -> None:
        self.script(ok())
        self.db.put(Color.RED, Color.RED, 1, if_match=Color.RED)
        self.assertEqual(self.fake.requests[0].url.path, "/v1/kv/red/red")
        self.assertEqual(self.headers("If-Match"), ['"red"'])

    def test_name_that_ends_like_the_field_value_is_no_value(self) -> None:
        document = parse(rb'{"indexes":{"a\"value":1},"value":2}')
        self.assertEqual(document, {"indexes": {'a"value': 1}, "value": (b"2", 2)})

    def test_only_a_missing_key_is_false(self) -> None:
        self.script(ok(), ok(values=[stored(0)]), ok())
        self.assertFalse(self.db.get("b", "k"))
        self.assertTrue(self.db.get("b", "k"))
        self.assertTrue(self.db.put("b", "k", 0))


class UpdateTest(ScriptedTest):
    def test_siblings_keep_their_latest_expiry(self) -> None:
        versions = [stored(1, expires="2029-01-01T00:00:00Z"), stored(2, expires=EXPIRES)]
        self.script(ok(values=versions), ok(), ok(values=[*versions, stored(3)]), ok())
        for _ in range(2):
            self.db.update("b", "k", lambda current: sum(current.values))
        self.assertEqual(self.parameters("expires"), ["", EXPIRES, "", ""])
        self.assertEqual(self.parameters("ttl"), ["", "", "", "0"])

    def test_options_replace_what_was_read(self) -> None:
        self.script(ok(values=[stored("a", "text/csv", expires=EXPIRES)]), ok())
        self.db.update("b", "k", lambda _: [], ttl=5, content_type="application/json")
        self.assertEqual(self.parameters("expires"), ["", ""])
        self.assertEqual(self.headers("Content-Type"), ["", "application/json"])

    def test_result_must_fit_the_type(self) -> None:
        self.script(ok(values=[stored("a", "text/csv")]))
        self.assertRaises(rondodb.InvalidArgumentError, self.db.update, "b", "k", lambda _: [])

    def test_null_may_stay_null(self) -> None:
        self.script(ok(values=[stored(None)]), ok())
        self.db.update("b", "k", lambda current: current.value)
        self.assertIsNone(self.last_body())
