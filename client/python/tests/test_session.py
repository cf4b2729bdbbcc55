"""Which context a session sends with its next put."""

from collections.abc import Callable
from typing import Any

import rondodb

from .fake import ScriptedTest, ok, response


class SessionTest(ScriptedTest):
    def session_that_has_read(self, key: str, context: str) -> rondodb.Client:
        session = self.db.session()
        self.script(ok(context=context, values=[{"value": {}, "content_type": "application/json"}]))
        session.get("b", key)
        return session

    def context_of_put(self, session: rondodb.Client, key: str) -> str:
        self.script(ok())
        session.put("b", key, 1)
        return self.headers("Rondo-Context")[-1]

    def test_patch_does_not_hide_an_unseen_write(self) -> None:
        patches: list[Callable[[rondodb.Client, dict[str, Any]], object]] = [
            lambda db, options: db.patch("b", "k", {}, **options),
            lambda db, options: db.batch("b", [rondodb.Patch("k", {}, **options)]),
            lambda db, options: db.commit([("b", rondodb.Patch("k", {}, **options))]),
        ]
        values = [{"value": {}, "content_type": "application/json"}]
        cases: list[tuple[str, dict[str, Any], dict[str, Any], str]] = [
            ("7", {}, {"context": "9"}, "7"),
            ("none", {}, {"context": "9"}, "none"),
            ("7", {"context": rondodb.EXISTS}, {"context": "9"}, "7"),
            ("7", {"context": "7"}, {"context": "9"}, "9"),
            ("7", {}, {"context": "9", "values": values}, "9"),
            ("none", {}, {"context": "causal"}, "causal"),
        ]
        for earlier, options, reply, want in cases:
            for i, patch in enumerate(patches):
                with self.subTest(i, earlier=earlier, options=options, reply=reply):
                    session = self.session_that_has_read("k", earlier)
                    self.script(ok(**reply, results=[reply | {"status": 200}]))
                    patch(session, options)
                    self.assertEqual(self.context_of_put(session, "k"), want)

    def test_deleted_prefix_is_forgotten(self) -> None:
        cases: list[tuple[str, str | bytes, str, str]] = [
            ("b", "a/", "a/1", ""),
            ("b", b"\xc3", "é", ""),
            ("b", "%", "/", "7"),
            ("other", "a/", "a/1", "7"),
        ]
        for bucket, prefix, key, want in cases:
            with self.subTest(bucket=bucket, prefix=prefix):
                session = self.session_that_has_read(key, "7")
                self.script(response(200, '{"deleted":1,"done":true,"ok":true}\n'))
                session.delete_prefix(bucket, prefix)
                self.assertEqual(self.context_of_put(session, key), want)
