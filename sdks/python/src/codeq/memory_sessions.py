"""The producer sessions of the test mode: it recognizes the repeated and the late requests of a creation."""

from typing import Any

from .errors import Problem, Refused
from .session import KEY

Json = dict[str, Any]


class MemorySessions:
    """The floor of each session, and the task of each `sessionKey`."""

    def __init__(self) -> None:
        """Knows no session yet."""
        self._floors: dict[str, int] = {}
        self._created: dict[str, tuple[Json, Json]] = {}
        """The request and the task of each `sessionKey`."""

    def earlier_task(self, new: Json) -> Json | None:
        """Returns the task of an earlier request with the same `sessionKey`. Raises `Refused` for a late or changed request."""
        key = _session_key(new) if "idempotencyMode" in new else new["idempotencyKey"]
        if not (parts := KEY.fullmatch(key)):
            return None
        session, sequence, floor = parts.groups()
        self._floors[session] = max(self._floors.get(session, 0), int(floor))
        if int(sequence) < self._floors[session]:
            raise Refused(Problem(409, "sequence_settled", "the producer has settled this sequence number", definite=True))
        request, task = self._created.get(key, (new, None))
        if request != new:
            raise Refused(Problem(409, "idempotency_conflict", "the session key belongs to another task", definite=True))
        return task

    def remember(self, new: Json, task: Json) -> None:
        """Notes the task that a request has created."""
        if key := _session_key(new):
            self._created[key] = new, task


def _session_key(new: Json) -> str:
    """Returns the member `sessionKey`, which has no effect without a mode."""
    return new.get("sessionKey", "") if new.get("idempotencyMode", "window") != "window" else ""
