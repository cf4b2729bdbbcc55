import base64
import copy
import pickle
import types
from collections.abc import Callable
from typing import Any

import rondodb

from .fake import ScriptedTest, ok, response

ROUNDED = ["1.234567890123456789", "9007199254740993.0", "1e-400", "-1E+400", "1.7e-323"]
A = "0.10000000000000000001"
B = "0.10000000000000000002"


def entry(*texts: str) -> str:
    versions = ",".join(f'{{"value":{text},"content_type":"application/json"}}' for text in texts)
    return f'{{"context":"c","values":[{versions}]}}'


def respond(text: str) -> bytes:
    return response(200, text)


class NumbersTest(ScriptedTest):
    def written(self) -> str:
        return self.fake.requests[-1].content.decode()

    def updated(self, merge: Callable[[rondodb.Entry], Any], *siblings: str) -> str:
        self.script(respond(entry(*siblings)), ok())
        self.db.update("b", "k", merge)
        return self.written()

    def test_update_keeps_digits(self) -> None:
        for number in [*ROUNDED, "19.99", "1.10", "1E3", "18446744073709551615"]:
            stored = f'{{"n":{number},"name":"old"}}'
            written = self.updated(lambda e: e.value | {"name": "new"}, stored)
            self.assertEqual(written, stored.replace("old", "new"))

    def test_digits_follow_their_number(self) -> None:
        self.assertEqual(self.updated(lambda e: e.value[::-1], f"[{A},0.1,{B}]"), f"[{B},0.1,{A}]")
        self.assertEqual(self.updated(lambda e: e.values, A, B), f"[{A},{B}]")
        self.assertEqual(self.updated(lambda e: copy.deepcopy(e.value), f"[{A}]"), f"[{A}]")
        self.assertEqual(self.updated(lambda e: pickle.loads(pickle.dumps(e.value)), A), A)
        self.assertEqual(self.updated(lambda e: e.value * 2, A), "0.2")

    def test_get_and_put_keep_digits(self) -> None:
        for number in ROUNDED:
            self.script(respond(entry(number)), ok())
            self.db.put("b", "k", self.db.get("b", "k").value)
            self.assertEqual(self.written(), number)

    def test_get_returns_plain_floats_where_they_suffice(self) -> None:
        self.script(respond(entry("[1.10,0.30000000000000004,1.5000000000000000000,1E100]")))
        self.assertEqual({type(number) for number in self.db.get("b", "k").value}, {float})

    def test_find_keeps_digits(self) -> None:
        self.script(respond(entry(A)), ok(keys=[], receipt={}))
        number = self.db.get("b", "k").value
        list(self.db.find("b", "n", number))
        self.assertEqual(self.parameters("is")[-1], A)

    def test_transaction_keeps_digits(self) -> None:
        self.script(respond(f'{{"results":[{entry(f"[1.10,{A}]")}]}}'), ok(results=[{}, {}]))
        self.db.transact([("b", "k")], lambda txn: txn.put("b", "to", txn.get("b", "k").value))
        self.assertEqual(base64.b64decode(self.last_body()[1]["base64"]).decode(), f"[1.10,{A}]")

    def test_json_default_keeps_digits(self) -> None:
        self.script(respond(entry(A)), ok())
        db = rondodb.Client("a", json_default=vars)
        db.update("b", "k", lambda e: types.SimpleNamespace(n=e.value))
        self.assertEqual(self.written(), f'{{"n":{A}}}')
