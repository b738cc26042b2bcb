"""Compresses a value or a broadcast that the server has refused for its size.

Celery serializes both before they become JSON strings, so quotes count twice. A failure contains its text twice, and a reply to
`inspect` has the arguments of many tasks. All of these can exceed the limit although the application has kept to it.
"""

import base64
import json
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ..convert import dump
from ..errors import Refused

UNPACKED_MAX = 128 << 20
"""Size in bytes of the largest content. One MiB could otherwise expand to a GiB in each process that reads it."""


def send_packed[T](send: Callable[[Any], T], content: Any) -> T:
    """Sends `content`, compressed if necessary. If that does not help, raises the refusal that names the original size."""
    try:
        return send(content)
    except Refused as refusal:
        if refusal.problem.status == 413 and len(plain := dump(content)) <= UNPACKED_MAX:
            with suppress(Refused):
                return send({"zlib": base64.b64encode(zlib.compress(plain)).decode()})
        raise


def unpacked(content: Any) -> Any:
    """Returns what `send_packed` was given. Raises `ValueError` if it is damaged or too large."""
    if not isinstance(content, dict) or "zlib" not in content:
        return content
    stream = zlib.decompressobj()
    try:
        plain = stream.decompress(base64.b64decode(content["zlib"]), UNPACKED_MAX + 1)
    except zlib.error as error:
        raise ValueError(f"cannot decompress: {error}") from error
    if len(plain) > UNPACKED_MAX or not stream.eof:
        raise ValueError(f"the compressed content is incomplete, or has more than {UNPACKED_MAX} bytes")
    return json.loads(plain)
