"""The names and the valid values of the `OPTIONS` of a backend.

The limits are those that each server has. A server's settings can refuse more, such as the host of a webhook.
"""

import math
import os
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta

from django.core.exceptions import ImproperlyConfigured

from ..options import Backoff
from ..task_rules import DAY, LABEL_NAME, POLICIES


@dataclass(frozen=True)
class Rule:
    """The valid values of an option. `None` is always valid, and selects the default."""

    accepts: Callable[[object], bool]
    expected: str
    """Describes the valid values in an error message."""
    is_secret: bool = False
    """Whether the value can contain credentials, so that error messages omit it."""


def validate(options: Mapping[str, object], rules: Mapping[str, Rule], prefix: str = "") -> None:
    """Raises `ImproperlyConfigured` for the first unknown or invalid option. The message begins with `prefix`."""
    for name, value in options.items():
        rule = rules.get(name)
        if rule is None:
            raise ImproperlyConfigured(f"{prefix}unknown option {name!r}; the options are {', '.join(rules)}")
        if value is not None and not rule.accepts(value):
            shown = name if rule.is_secret else f"{name} {value!r}"
            raise ImproperlyConfigured(f"{prefix}invalid {shown}; use {rule.expected}")


def _number(value: object) -> float:
    """Returns NaN, which fails each comparison, if `value` is no number."""
    return value if isinstance(value, (int, float)) and not isinstance(value, bool) else math.nan


def _seconds(value: object) -> float:
    return value.total_seconds() if isinstance(value, timedelta) else _number(value)


def _is_short_text(value: object) -> bool:
    return isinstance(value, str) and len(value.encode()) <= 128


def _is_url(value: object) -> bool:
    return isinstance(value, str) and value.lower().startswith(("http://", "https://"))


def _are_endpoints(value: object) -> bool:
    return all(isinstance(each, str) for each in (value if isinstance(value, (list, tuple)) else [value]))


def _is_backoff(value: object) -> bool:
    if not isinstance(value, Backoff) or value.policy not in (None, *POLICIES):
        return False
    return all(delay is None or 0 <= _seconds(delay) <= 7 * DAY for delay in (value.base, value.max))


def _are_labels(value: object) -> bool:
    if not isinstance(value, Mapping) or len(value) > 16:
        return False
    return all(LABEL_NAME.fullmatch(str(name)) and _is_short_text(text) for name, text in value.items())


def _are_patterns(value: object) -> bool:
    if not isinstance(value, Mapping):
        return False
    return all(isinstance(pattern, str) and isinstance(chosen, Mapping) for pattern, chosen in value.items())


_TOKEN = Rule(lambda value: isinstance(value, str) or callable(value), "a string or a function", is_secret=True)
_FILE = Rule(lambda value: isinstance(value, (str, os.PathLike)), "the path of a file")
_KEY = Rule(_is_short_text, "a string of up to 128 bytes")

OF_CLIENT = {
    "ENDPOINTS": Rule(_are_endpoints, "a URL or a list of URLs", is_secret=True),
    "TOKEN": _TOKEN,
    "TOKEN_FILE": _FILE,
    "TIMEOUT": Rule(lambda value: 0 < _number(value) < math.inf, "a number of seconds above 0"),
    "RETRY_FOR": Rule(lambda value: _number(value) >= 0, "a number of seconds, at least 0"),
    "SSL_CONTEXT": Rule(lambda value: isinstance(value, ssl.SSLContext), "an ssl.SSLContext"),
    "PROXY": Rule(lambda value: isinstance(value, str), "an http:// URL", is_secret=True),
}
"""The arguments of `Codeq`, in capitals."""

OF_BACKEND = {
    **OF_CLIENT,
    "WORKER_TOKEN": _TOKEN,
    "WORKER_TOKEN_FILE": _FILE,
    "TASK_OPTIONS": Rule(_are_patterns, 'options by pattern, such as {"*": {"max_attempts": 3}}', is_secret=True),
}

OF_TASKS = {
    "max_attempts": Rule(lambda value: isinstance(value, int) and _number(value) >= 1, "an integer, at least 1"),
    "backoff": Rule(_is_backoff, f"a codeq.Backoff with delays of 0 s to 7 days and one of {', '.join(POLICIES)}"),
    "attempt_timeout": Rule(lambda value: 1 <= _seconds(value) <= 30 * DAY, "seconds or a timedelta, 1 s to 30 days"),
    "expires_in": Rule(lambda value: 0 < _seconds(value) < math.inf, "seconds or a timedelta, above 0"),
    "ordering_key": _KEY,
    "fairness_key": _KEY,
    "labels": Rule(_are_labels, "up to 16 names of letters, digits and . _ - /, with strings of up to 128 bytes"),
    "webhook": Rule(_is_url, "an http:// or https:// URL", is_secret=True),
}
"""The options that can be the same for all calls of a function, and that Django does not set itself."""
