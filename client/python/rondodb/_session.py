"""The contexts that a session carries from call to call."""

from ._model import NO_CONTEXT, Key
from ._wire import is_revision, key_text


class Session:
    """The latest context of each key."""

    def __init__(self) -> None:
        self._contexts: dict[tuple[str, str], str] = {}

    def context(self, bucket: str, key: Key, *, for_patch: bool) -> str | None:
        context = self._contexts.get((bucket, key_text(key)))
        if for_patch and (context == NO_CONTEXT or is_revision(context)):
            return None  # it would be a condition, but a patch applies to whatever the value is
        return context

    def remember(self, bucket: str, key: str, context: str, *, is_absent: bool) -> None:
        """Store the context of a response. is_absent means deleted or not found."""
        if is_absent and is_revision(context):
            context = NO_CONTEXT  # the revision stops matching when its tombstone is collected
        earlier = self._contexts.get((bucket, key))
        # A causal context covers more than NO_CONTEXT. But a linearizable key is never stale.
        if context != NO_CONTEXT or earlier is None or is_revision(earlier):
            self._contexts[bucket, key] = context

    def forget(self, bucket: str) -> None:
        self._contexts = {name: c for name, c in self._contexts.items() if name[0] != bucket}
