"""Numbers the equal children of an attempt. It keeps a digest of each child, so the limit of a batch bounds its size."""

import hashlib
import json
import threading
from collections import Counter
from decimal import Decimal


class Occurrences:
    """Counts equal tasks over several requests, so that the server does not take them for one."""

    def __init__(self) -> None:
        """Begins without tasks."""
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()
        self._before: dict[str, dict[str, int]] = {}
        """For each request, how often earlier ones had its contents."""

    def of(self, request: str, contents: list[str]) -> list[int]:
        """Returns the number of equal tasks before each one. A repeated request gets the same numbers."""
        with self._lock:
            if request not in self._before:
                self._before[request] = {each: self._counts[each] for each in contents if each in self._counts}
                self._counts.update(contents)
        counts, numbers = Counter(self._before[request]), []
        for each in contents:
            numbers.append(counts[each])
            counts[each] += 1
        return numbers


def content_of(text: bytes) -> str:
    """Returns a digest that ignores what the server ignores: the order of members and the notation of numbers."""
    value = json.loads(text, parse_float=lambda number: int(Decimal(number)) if float(number).is_integer() else float(number))
    return hashlib.blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=12).hexdigest()
