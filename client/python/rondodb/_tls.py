"""The certificates that a client trusts."""

import os
import ssl

from ._errors import InvalidArgumentError


class Trust:
    """Provides the TLS context for new connections.

    gevent replaces the class ssl.SSLContext, and contexts from before that no longer work. Under
    "gunicorn --preload", that happens after the client was created.
    """

    def __init__(
        self, tls: ssl.SSLContext | None, ca_file: str | os.PathLike[str] | None, uses_https: bool
    ) -> None:
        if tls is not None and not isinstance(tls, ssl.SSLContext):
            raise InvalidArgumentError("tls must be an ssl.SSLContext, or None")
        if tls is not None and ca_file is not None:
            raise InvalidArgumentError("set either ca_file or tls, not both")
        self._is_custom = tls is not None
        self._ca_file = None if ca_file is None else os.path.abspath(ca_file)
        self._uses_https = uses_https
        self._context = tls or self._new_context()

    def context(self) -> ssl.SSLContext:
        if isinstance(self._context, ssl.SSLContext):
            return self._context
        if self._is_custom:
            raise InvalidArgumentError(
                "tls was created before gevent patched the module ssl: use ca_file, or patch first"
            )
        self._context = self._new_context()
        return self._context

    def _new_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self._ca_file is None:
            if self._uses_https:
                context.load_default_certs()
            return context
        try:
            context.load_verify_locations(cafile=self._ca_file)
        except OSError as error:
            raise InvalidArgumentError(
                f'ca_file {self._ca_file}: {error}: it must have the output of "rondo ca"'
            ) from error
        return context
