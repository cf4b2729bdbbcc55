import ssl
from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, assert_type

import httpx

import rondo

from .fake import ScriptedTest, ok

if TYPE_CHECKING:
    # The blocking methods keep their signatures: mypy reports an "ignore" that is not needed.
    assert_type(rondo.Client().get("b", "k", r="all"), rondo.Object)
    assert_type(next(rondo.Client().list("b")), str)
    rondo.Client().get("b", "k", r="most")  # type: ignore[arg-type]


class ArgumentTest(ScriptedTest):
    def test_refused_without_a_request(self) -> None:
        calls: list[Callable[[], object]] = [
            lambda: rondo.Client([]),
            lambda: rondo.Client("a:port"),
            lambda: rondo.Client("http://ann:secret@a"),
            lambda: rondo.Client("a", user="ann", password="secret"),
            lambda: rondo.Client(user="ann"),
            lambda: rondo.Client(user="ann", password="secret\n"),
            lambda: rondo.Client(timeout=0),
            lambda: self.db.get("..", "k"),
            lambda: self.db.get("b", ""),
            lambda: self.db.put("b", "k", 1, if_match=""),
            lambda: self.db.put("b", "k", 1, context="a\r\nb"),
            lambda: self.db.put("b", "k", {}, content_type="text/plain"),
        ]
        for i, call in enumerate(calls):
            with self.subTest(i):
                self.assertRaises(rondo.InvalidArgumentError, call)

    def test_tls_is_used_or_refused(self) -> None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        for nodes in ("http://a", "http://127.0.0.1", "a,http://b"):
            with self.subTest(nodes), self.assertRaises(rondo.InvalidArgumentError):
                rondo.Client(nodes, tls=tls)
        self.script(ok())
        rondo.Client("a", tls=tls).get("b", "k")
        self.assertEqual(self.fake.requests[0].url.scheme, "https")

    def test_tls_false_does_not_turn_off_verification(self) -> None:
        with self.assertRaises(rondo.InvalidArgumentError):
            rondo.Client("https://a", tls=False)  # type: ignore[arg-type]

    def test_awkward_keys_go_in_the_query(self) -> None:
        targets = {"a/b": b"a/b", "../x": b"?key=..%2Fx", "%41 \udcff": b"?key=%2541%20%FF"}
        for key, target in targets.items():
            self.script(ok())
            self.db.get("b", key)
            self.assertEqual(self.fake.requests[-1].url.raw_path, b"/v1/kv/b/" + target)

    def test_every_call_sends_its_consistency_levels(self) -> None:
        read: dict[str, Any] = {"r": "all", "sloppy": False}
        write: dict[str, Any] = {"w": "all", "dw": 0, "sloppy": False}
        reads = "r=all&sloppy=false"
        writes = "w=all&dw=0&sloppy=false"
        db = self.db
        calls: list[tuple[Callable[[], object], list[str]]] = [
            (lambda: db.get("b", "k", **read), [reads]),
            (lambda: db.get_all("b", ["k"], **read), [reads]),
            (lambda: list(db.list("b", **read)), [reads]),
            (lambda: list(db.group("b", "g/", **read)), [reads]),
            (lambda: list(db.find("b", "year", **read)), [reads]),
            (lambda: db.put("b", "k", 1, **write), [writes]),
            (lambda: db.patch("b", "k", {}, **write), [writes]),
            (lambda: db.delete("b", "k", **write), [writes]),
            (lambda: db.batch("b", [rondo.Delete("k")], r="all", **write), ["r=all&" + writes]),
            (lambda: db.update("b", "k", lambda _: 1, r="all", **write), [reads, writes]),
        ]
        for i, (call, queries) in enumerate(calls):
            self.fake.requests.clear()
            self.script(*[ok(keys=[], receipt={}, results=[{"status": 200}])] * len(queries))
            call()
            for request, query in zip(self.fake.requests, queries, strict=True):
                with self.subTest(i):
                    self.assertIn(query, request.url.query.decode())

    def test_durations(self) -> None:
        self.script(ok(), ok(), ok())
        self.db.put("b", "k", 1, ttl=0)
        self.db.put("b", "k", 1, ttl=1.5)
        self.db.put("b", "k", 1, ttl=timedelta(days=100))
        self.assertEqual(self.parameters("ttl"), ["0s", "1.5s", "8640000s"])

    def test_json_keeps_its_bytes(self) -> None:
        values = [' {"value": 1.10}\n', "null", '"é"', "9" * 5000, "[" * 9000 + '"]"' + "]" * 9000]
        versions = ",".join('{"value":%s,"content_type":"application/json"}' % v for v in values)
        self.script(httpx.Response(200, text='{"key":"{\\"value\\":","values":[%s]}' % versions))
        found = self.db.get("b", "k")
        self.assertEqual([version.data.decode() for version in found.versions], values)
        self.assertEqual([v.value for v in found.versions[:3]], [{"value": 1.1}, None, "é"])
        self.assertRaises(rondo.SiblingsError, lambda: found.value)

    def test_receipt_may_gain_fields(self) -> None:
        self.script(ok(receipt={"n": 3, "future": 1}))
        self.assertEqual(self.db.get("b", "k").receipt, rondo.Receipt(n=3))

    def test_merge_must_return_a_value(self) -> None:
        self.script(ok())
        self.assertRaises(rondo.InvalidArgumentError, self.db.update, "b", "k", lambda _: None)

    def test_transaction_must_not_be_async(self) -> None:
        async def write(txn: rondo.Txn) -> None:
            txn.delete("b", "k")

        self.assertRaises(TypeError, self.db.transact, [], write)

    def test_transaction_must_not_write_after_its_function(self) -> None:
        txn = self.db.transact([], lambda txn: txn)
        self.assertRaises(rondo.InvalidArgumentError, txn.delete, "b", "k")

    def test_transaction_writes_a_key_once(self) -> None:
        def write(txn: rondo.Txn) -> None:
            txn.put("b", "k", 1)
            txn.put("b", b"k", 2)

        self.assertRaises(rondo.InvalidArgumentError, self.db.transact, [], write)
