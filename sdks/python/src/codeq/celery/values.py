"""The server's values with an expiry, and its sets of them."""

import base64
import hashlib
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from ..app import Codeq
from ..calls import Answer, post
from ..convert import dump
from .packing import send_packed, unpacked

LIFETIME_MAX = 3650 * 86400.0
"""Lifetime in seconds of values that never expire."""
KEY_MAX = 128
"""Length in bytes above which a key is replaced by its digest."""
KEYS_MAX = 500
"""Number of keys or members in a request."""
WAIT_MAX = 5.0
"""Time in seconds that a read waits at the server."""

Value = str | bytes


class Stored(NamedTuple):
    """A value or a member. A key without a value has the version 0."""

    value: Value | None
    version: int = 0
    member: str = ""
    weight: int = 0


class Added(NamedTuple):
    """The sum of a set directly after a member has joined it, and whether this call can have added the member."""

    sum: int
    is_new: bool


def shortened(key: str) -> str:
    """Returns a key or a name that the server accepts."""
    return key if len(key.encode()) <= KEY_MAX else hashlib.sha256(key.encode()).hexdigest()


class Values:
    """The values with one prefix. Lifetimes are in seconds; `None` and 0 stand for `LIFETIME_MAX`."""

    def __init__(self, client: Codeq, prefix: str) -> None:
        """`client` needs a producer's token."""
        self._client, self._prefix = client, prefix

    def read(self, keys: Sequence[str], wait: float = 0, known: int = 0) -> list[Stored]:
        """Returns the value of each key. Waits up to `wait` seconds while the first one has the version `known`."""
        found: list[Stored] = []
        while rest := [self._key(key) for key in keys[len(found) : len(found) + KEYS_MAX]]:
            answer = self._call("read", keys=rest, knownVersion=known, waitSeconds=0 if found else round(min(wait, WAIT_MAX), 3))
            found += map(_stored, answer.json()["values"])
        return found

    def put(self, key: str, value: Value, lifetime: float | None, **fields: object) -> Answer:
        """Stores a value, unless the key has one that was stored with `final=True`."""
        content = {"base64": base64.b64encode(value).decode()} if isinstance(value, bytes) else value
        lifetime = max(round(min(lifetime or LIFETIME_MAX, LIFETIME_MAX), 3), 0.001)
        return send_packed(lambda sent: self._call("put", key=self._key(key), value=sent, ttlSeconds=lifetime, **fields), content)

    def delete(self, key: str) -> None:
        """Deletes a value."""
        self._call("delete", key=self._key(key))

    def add(self, key: str, member: str, weight: int, value: Value, lifetime: float | None) -> Added:
        """Adds a member to a set, or replaces it."""
        answer = self.put(key, value, lifetime, member=shortened(member), weight=weight)
        written = answer.json()
        return Added(written["sum"], written["created"] or answer.maybe_done)

    def members(self, key: str) -> dict[str, Stored]:
        """Returns the members of a set by their names."""
        return {each.member: each for page in self.pages(key) for each in page}

    def pages(self, key: str) -> Iterator[list[Stored]]:
        """Yields the members of a set in the order of their versions."""
        page: dict[str, Any] = {"next": 0}
        while "next" in page:
            page = self._call("members", key=self._key(key), after=page["next"]).json()
            yield [_stored(each) for each in page["values"]]

    def remove(self, key: str, members: Sequence[Stored]) -> None:
        """Deletes members in their order, except those that were written again since they were read."""
        for first in range(0, len(members), KEYS_MAX):
            some = members[first : first + KEYS_MAX]
            self._call(
                "delete", key=self._key(key), members=[each.member for each in some], maxVersion=max(each.version for each in some)
            )

    def _key(self, key: str) -> str:
        return shortened(f"{self._prefix}/{key}")

    def _call(self, route: str, **fields: Any) -> Answer:
        request = post(f"values/{route}", dump(fields), wait=fields.get("waitSeconds", 0))
        return self._client._transport.drive(self._client._calls.call(request))


def _stored(fields: dict[str, Any]) -> Stored:
    value = unpacked(fields.get("value"))
    value = base64.b64decode(value["base64"]) if isinstance(value, dict) else value
    return Stored(value, fields["version"], fields.get("member", ""), fields.get("weight", 0))
