"""Warnings about conditions that recur with each task."""

import logging

log = logging.getLogger("codeq")


class Once:
    """Logs each warning once in its life."""

    def __init__(self) -> None:
        """Has logged nothing yet."""
        self._logged: set[tuple[str, str]] = set()

    def warn(self, message: str, subject: str, *details: object) -> None:
        """Logs `message % (subject, *details)`, unless it has logged this message about `subject`."""
        if (message, subject) not in self._logged:
            self._logged.add((message, subject))
            log.warning(message, subject, *details)
