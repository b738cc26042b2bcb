"""The log of an attempt: its lines, and the part of them that is kept."""

from datetime import UTC, datetime
from typing import NamedTuple

HEAD_BYTES = 4 << 10
TAIL_BYTES = 12 << 10
"""The server keeps this much of the beginning and of the end of a log. Together they are its limit for a request."""


def line_of(text: object) -> bytes:
    """Returns a line with the current time in UTC. Never fails."""
    try:
        content = str(text).removesuffix("\n")
    except Exception:
        content = f"({type(text).__name__} has no readable text)"
    time = datetime.now(UTC).time().isoformat("milliseconds")
    return f"{time} {content}\n".encode(errors="backslashreplace")


class Piece(NamedTuple):
    """Consecutive bytes of a log. They begin and end between characters."""

    offset: int
    content: bytes

    @property
    def end(self) -> int:
        """The offset of the next byte."""
        return self.offset + len(self.content)


class LogBuffer:
    """Keeps the first and the last bytes of a log until `forget`, and counts those between them."""

    def __init__(self) -> None:
        """The log is empty."""
        self._head = Piece(0, b"")
        self._tail = bytearray()
        self._end = 0

    def add(self, line: bytes) -> None:
        """Appends a line in UTF-8."""
        count = _boundary(line, min(max(HEAD_BYTES - self._end, 0), len(line)), -1)
        if count:
            self._head = Piece(self._head.offset, self._head.content + line[:count])
        self._end += len(line)
        self._tail += line[count:]
        del self._tail[: _boundary(self._tail, max(len(self._tail) - TAIL_BYTES, 0), 1)]

    def pieces(self) -> list[Piece]:
        """Returns the bytes that are kept: two pieces if bytes are missing between them."""
        head, tail = self._head, Piece(self._end - len(self._tail), bytes(self._tail))
        pieces = [Piece(head.offset, head.content + tail.content)] if head.end == tail.offset else [head, tail]
        return [piece for piece in pieces if piece.content]

    def forget(self, end: int) -> None:
        """Drops the bytes before the offset `end`."""
        head = self._head
        self._head = Piece(min(end, head.end), head.content[end - head.offset :])
        del self._tail[: max(end - (self._end - len(self._tail)), 0)]


def _boundary(content: bytes | bytearray, place: int, step: int) -> int:
    """Moves `place` by `step` until it is not within a character."""
    while place < len(content) and content[place] & 0xC0 == 0x80:
        place += step
    return place
