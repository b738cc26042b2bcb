"""The token of an application: a fixed text, or the latest one of a function or a file."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

KEPT = 60.0
"""Time in seconds after which a function is called again, although the server still accepts its token."""
FILE_KEPT = 1.0
"""The same for a file, which is cheap to read."""


class Tokens:
    """Keeps the current token."""

    def __init__(
        self, token: str | Callable[[], str] | None, file: str | os.PathLike[str] | None, variables: Mapping[str, str] = os.environ
    ) -> None:
        """Without `token` and `file`, the variables `CODEQ_TOKEN` and `CODEQ_TOKEN_FILE` apply, in this order."""
        if token and file:
            raise ValueError("pass either token or token_file")
        if not token and not file:
            token = variables.get("CODEQ_TOKEN")
            file = None if token else variables.get("CODEQ_TOKEN_FILE")
        self._source = partial(Path(file).read_text, "utf-8-sig") if file else token if callable(token) else None
        self._kept = FILE_KEPT if file else KEPT
        self.current = _checked(token) if isinstance(token, str) else ""
        self._due_at = -math.inf if self._source else math.inf

    @property
    def is_renewable(self) -> bool:
        """Whether the token comes from a function or a file."""
        return self._source is not None

    @property
    def is_due(self) -> bool:
        """Whether `renew` should be called before the next request."""
        return time.monotonic() >= self._due_at

    def renew(self) -> None:
        """Asks the function or reads the file. Raises what they raise."""
        assert self._source
        self._due_at = time.monotonic() + KEPT if self.current else -math.inf
        token = self._source().strip()
        if not token:
            raise ValueError("the token is empty")
        self.current, self._due_at = _checked(token), time.monotonic() + self._kept


def _checked(token: str) -> str:
    if not token.isascii() or not token.isprintable():
        raise ValueError("the token contains characters that are not allowed in a header")
    return token
