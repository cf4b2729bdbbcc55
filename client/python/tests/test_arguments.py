import inspect
import math
import ssl
from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, assert_type
from unittest import mock

import rondodb

from .fake import ScriptedTest, ok, response

if TYPE_CHECKING:
    # The blocking methods keep their signatures: mypy reports an "ignore" that is not needed.
    assert_type(rondodb.Client().get("b", "k", r="all"), rondodb.Entry)
    assert_type(next(rondodb.Client().list("b")), str)
    rondodb.Client().get("b", "k", r="most")  # type: ignore[arg-type]


class ArgumentTest(ScriptedTest):
    def test_refused_without_a_request(self) -> None:
        unset: Any = None
        text: Any = "5"
        calls: list[Callable[[], object]] = [
            lambda: rondodb.Client([]),
            lambda: rondodb.Client("a:port"),
            lambda: rondodb.Client("http://ann:secret@a"),
            lambda: rondodb.Client("a", user="ann", password="secret"),
            lambda: rondodb.Client(user="ann"),
            lambda: rondodb.Client(user="ann", password="secret\n"),
            lambda: rondodb.Client("a", password="secret"),
            lambda: rondodb.Client(password=""),
            lambda: rondodb.Client(timeout=0),
            lambda: rondodb.Client(max_in_flight=0),
            lambda: rondodb.Client(ca_file=__file__),
            lambda: self.db.get("..", "k"),
            lambda: self.db.get("b", ""),
            lambda: self.db.put("b", "k", 1, if_match=""),
            lambda: self.db.put("b", "k", 1, if_match=unset),
            lambda: self.db.delete("b", "k", context=unset),
            lambda: self.db.batch("b", [rondodb.Delete("k", context=unset)]),
            lambda: self.db.commit([("b", rondodb.Check("k", unset))]),
            lambda: self.db.put("b", "k", 1, ttl=0),
            lambda: self.db.put("b", "k", 1, ttl=text),
            lambda: rondodb.Client(timeout=text),
            lambda: self.enterContext(self.db.lock("b", "k", ttl=unset)),
            lambda: self.enterContext(self.db.lock("b", "k", wait=unset)),
            lambda: self.db.configure_bucket("b", ttl=None),
            lambda: self.db.find_page("b", "email", unset),
            lambda: self.db.delete_prefix("b", ""),
            lambda: self.enterContext(self.db.lock("b", "k", ttl=math.inf)),
            lambda: self.db.put("b", "k", 1, context="a\r\nb"),
            lambda: self.db.put("b", "k", {}, content_type="text/plain"),
        ]
        for i, call in enumerate(calls):
            with self.subTest(i):
                self.assertRaises(rondodb.InvalidArgumentError, call)

    def test_tls_is_used_or_refused(self) -> None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        for nodes in ("http://a", "http://127.0.0.1", "a,http://b"):
            with self.subTest(nodes), self.assertRaises(rondodb.InvalidArgumentError):
                rondodb.Client(nodes, tls=tls)
        self.script(ok())
        rondodb.Client("a", tls=tls).get("b", "k")
        self.assertEqual(self.fake.requests[0].url.scheme, "https")

    def test_tls_false_does_not_turn_off_verification(self) -> None:
        with self.assertRaises(rondodb.InvalidArgumentError):
            rondodb.Client("https://a", tls=False)  # type: ignore[arg-type]

    def test_password_alone_is_a_bearer_token(self) -> None:
        self.script(ok())
        rondodb.Client(password="secret").get("b", "k")
        self.assertEqual(self.headers("Authorization"), ["Bearer secret"])

    def test_user_agent_has_the_version(self) -> None:
        self.script(ok())
        self.db.get("b", "k")
        self.assertEqual(self.headers("User-Agent"), [f"rondo-python/{rondodb.__version__}"])

    def test_blocking_methods_do_not_look_async(self) -> None:
        self.assertNotIsInstance(mock.Mock(spec=rondodb.Client).get, mock.AsyncMock)
        # That is how the module mock decides since Python 3.13.
        self.assertFalse(inspect.iscoroutinefunction(inspect.unwrap(rondodb.Client.get)))

    def test_awkward_keys_go_in_the_query(self) -> None:
        targets = {"a/b": "a/b", "../x": "?key=..%2Fx", "%41 \udcff": "?key=%2541%20%FF"}
        for key, target in targets.items():
            self.script(ok())
            self.db.get("b", key)
            self.assertEqual(self.fake.requests[-1].url.geturl(), "http://a:7070/v1/kv/b/" + target)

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
            (lambda: db.list_page("b", **read), [reads]),
            (lambda: db.group_page("b", "g/", **read), [reads]),
            (lambda: db.find_page("b", "year", **read), [reads]),
            (lambda: db.put("b", "k", 1, **write), [writes]),
            (lambda: db.patch("b", "k", {}, **write), [writes]),
            (lambda: db.delete("b", "k", **write), [writes]),
            (lambda: db.batch("b", [rondodb.Delete("k")], r="all", **write), ["r=all&" + writes]),
            (lambda: db.update("b", "k", lambda _: 1, r="all", **write), [reads, writes]),
        ]
        for i, (call, queries) in enumerate(calls):
            self.fake.requests.clear()
            self.script(*[ok(keys=[], receipt={}, results=[{"status": 200}])] * len(queries))
            call()
            for request, query in zip(self.fake.requests, queries, strict=True):
                with self.subTest(i):
                    self.assertIn(query, request.url.query)

    def test_durations(self) -> None:
        self.script(ok(), ok(), ok())
        self.db.put("b", "k", 1, ttl=math.inf)
        self.db.put("b", "k", 1, ttl=1.5)
        self.db.put("b", "k", 1, ttl=timedelta(days=100))
        self.assertEqual(self.parameters("ttl"), ["0", "1.5s", "8640000s"])

    def test_json_keeps_its_bytes(self) -> None:
        values = [' {"value": 1.10}\n', "null", '"é"', "9" * 5000, "[" * 9000 + '"]"' + "]" * 9000]
        versions = ",".join('{"value":%s,"content_type":"application/json"}' % v for v in values)
        self.script(response(200, '{"key":"{\\"value\\":","values":[%s]}' % versions))
        found = self.db.get("b", "k")
        self.assertEqual([version.data.decode() for version in found.versions], values)
        self.assertEqual([v.value for v in found.versions[:3]], [{"value": 1.1}, None, "é"])
        self.assertRaises(rondodb.SiblingsError, lambda: found.value)

    def test_fields_are_paths_without_commas(self) -> None:
        for fields in ("name", ["name,price"]):
            self.assertRaises(rondodb.InvalidArgumentError, self.db.get, "b", "k", fields=fields)

    def test_session_refuses_fields_where_it_would_remember_the_context(self) -> None:
        session = self.db.session()
        calls = {session.get: "k", session.get_all: ["k"], session.batch: [rondodb.Get("k")]}
        for call, keys in calls.items():
            self.assertRaises(rondodb.InvalidArgumentError, call, "b", keys, fields=["name"])

    def test_filter_continues_after_empty_pages(self) -> None:
        self.script(ok(keys=[], cursor="c"), ok(keys=["k"]))
        self.assertEqual(list(self.db.list("b", where={"n": {"$lt": 10}})), ["k"])
        self.assertEqual(self.parameters("where"), ['{"n":{"$lt":10}}'] * 2)

    def test_receipt_may_gain_fields(self) -> None:
        self.script(ok(receipt={"n": 3, "future": 1}))
        self.assertEqual(self.db.get("b", "k").receipt, rondodb.Receipt(n=3))

    def test_merge_must_return_a_value(self) -> None:
        self.script(ok())
        self.assertRaises(rondodb.InvalidArgumentError, self.db.update, "b", "k", lambda _: None)

    def test_transaction_must_not_be_async(self) -> None:
        async def write(txn: rondodb.Txn) -> None:
            txn.delete("b", "k")

        self.assertRaises(TypeError, self.db.transact, [], write)

    def test_transaction_must_not_write_after_its_function(self) -> None:
        txn = self.db.transact([], lambda txn: txn)
        self.assertRaises(rondodb.InvalidArgumentError, txn.delete, "b", "k")

    def test_transaction_writes_a_key_once(self) -> None:
        def write(txn: rondodb.Txn) -> None:
            txn.put("b", "k", 1)
            txn.put("b", b"k", 2)

        self.assertRaises(rondodb.InvalidArgumentError, self.db.transact, [], write)
