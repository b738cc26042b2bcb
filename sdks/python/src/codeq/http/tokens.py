"""The token of an application: a fixed text, the content of a file, or the result of a function.

A function may choose the token, and so the tenant, by the context or the thread of its caller. So each request asks it there, and
no request gets its result for another caller.
"""

import contextvars
import logging
import math
import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path

log = logging.getLogger("codeq")

FILE_KEPT = 1.0
"""Time in seconds after which a file is read again, although the server still accepts its token."""

held = contextvars.ContextVar["tuple[Tokens, str] | None"]("codeq_token", default=None)
"""In the context of a deferred call: the source that its caller has asked, and the token that it returned."""


class Tokens:
    """The source of tokens."""

    def __init__(
        self, token: str | Callable[[], str] | None, file: str | os.PathLike[str] | None, variables: Mapping[str, str] = os.environ
    ) -> None:
        """Without `token` and `file`, the variables `CODEQ_TOKEN` and `CODEQ_TOKEN_FILE` apply, in this order."""
        if token and file:
            raise ValueError("pass either token or token_file")
        if not token and not file:
            token = variables.get("CODEQ_TOKEN")
            file = None if token else variables.get("CODEQ_TOKEN_FILE")
        self._function = token if callable(token) else None
        self._file = Path(file) if file else None
        self._text = _checked(token) if token and isinstance(token, str) else ""
        """The fixed token, or the latest one of the file."""
        self._due_at = -math.inf
        self.is_renewable = bool(self._function or self._file)
        self.is_function = self._function is not None

    def get(self, *, is_refused: bool = False) -> str:
        """Returns the token of the caller, which is empty if there is none. Raises what the function or the first read raises."""
        if self._function:
            kept = held.get()
            return kept[1] if kept and kept[0] is self else _checked(self._function().strip())
        if self._file and (is_refused or time.monotonic() >= self._due_at):
            try:
                self._text = _checked(self._file.read_text("utf-8-sig").strip())
            except (OSError, ValueError) as error:
                if is_refused or not self._text:
                    raise
                log.warning("cannot renew the token: %r", error)
            self._due_at = time.monotonic() + FILE_KEPT
        return self._text

    def hold(self) -> None:
        """Makes the current context keep the token that a function returns now. Later, it might return another tenant's."""
        if self._function:
            held.set((self, self.get()))


def _checked(token: str) -> str:
    if not token:
        raise ValueError("the token is empty")
    if not token.isascii() or not token.isprintable():
        raise ValueError("the token contains characters that are not allowed in a header")
    return token
