"""Compresses a value or a broadcast that the server has refused for its size.

Celery serializes both before they become JSON strings, so quotes count twice. A failure contains its text twice, and a reply to
`inspect` has the arguments of many tasks. All of these can exceed the limit although the application has kept to it.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from ..convert import dump
from ..errors import Refused

T = TypeVar("T")


def send_packed(send: Callable[[Any], T], content: Any) -> T:
    """Sends `content`, compressed if necessary. If that does not help, raises the refusal that names the original size."""
    try:
        return send(content)
    except Refused as refusal:
        if refusal.problem.status == 413:
            with suppress(Refused):
                return send({"zlib": base64.b64encode(zlib.compress(dump(content))).decode()})
        raise


def unpacked(content: Any) -> Any:
    """Returns what `send_packed` was given. Raises `ValueError` if it is damaged."""
    if not isinstance(content, dict) or "zlib" not in content:
        return content
    try:
        return json.loads(zlib.decompress(base64.b64decode(content["zlib"])))
    except zlib.error as error:
        raise ValueError(f"cannot decompress: {error}") from error
