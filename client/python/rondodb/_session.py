"""The contexts that a session carries from call to call."""

from ._model import EXISTS, NO_CONTEXT, Entry, Key, WriteResult
from ._wire import is_revision, key_bytes, key_text


class Session:
    """The latest context of each key."""

    def __init__(self) -> None:
        self._contexts: dict[tuple[str, str], str] = {}
        # These contexts cover the session's patches, but not the document that they changed.
        self._partial: set[tuple[str, str]] = set()

    def context(self, bucket: str, key: Key, method: str) -> str | None:
        name = (bucket, key_text(key))
        context = self._contexts.get(name)
        if method == "PATCH" and _is_condition(context):
            return None  # a patch applies to whatever the value is
        if method in ("PUT", "DELETE") and name in self._partial:
            return None  # as for a key that the session has never seen
        return context

    def remember(self, bucket: str, key: str, context: str, *, is_absent: bool) -> None:
        """Store the context of a response. is_absent means deleted or not found."""
        if is_absent and is_revision(context):
            context = NO_CONTEXT  # the revision stops matching when its tombstone is collected
        self._partial.discard((bucket, key))
        earlier = self._contexts.get((bucket, key))
        # A causal context covers more than NO_CONTEXT. But a linearizable key is never stale.
        if context != NO_CONTEXT or earlier is None or is_revision(earlier):
            self._contexts[bucket, key] = context

    def remember_patch(self, result: Entry | WriteResult, condition: str | None) -> None:
        """Like remember, for a patch that required condition.

        Its revision may include writes that the session has not seen. The session then keeps its
        older condition, so that a put cannot overwrite them.
        """
        name = (result.bucket, result.key)
        earlier = self._contexts.get(name)
        may_hide_writes = is_revision(result.context) and not result.versions
        if may_hide_writes and _is_condition(earlier) and condition != earlier:
            return
        is_unread = condition in (None, earlier) and not self.context(*name, "PUT")
        is_blind = is_unread or condition in (EXISTS, NO_CONTEXT)
        self.remember(*name, result.context, is_absent=False)
        if is_blind and not result.versions and not is_revision(result.context):
            self._partial.add(name)

    def forget(self, bucket: str, prefix: Key = "") -> None:
        start = key_bytes(prefix)  # it may end within a character
        for name in self._contexts.copy():
            if name[0] == bucket and key_bytes(name[1]).startswith(start):
                self._contexts.pop(name, None)
                self._partial.discard(name)


def _is_condition(context: str | None) -> bool:
    """Report whether a linearizable bucket would take a context for a condition."""
    return context == NO_CONTEXT or is_revision(context)
