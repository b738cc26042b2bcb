"""Connects the module `logging` with the logs of tasks."""

import logging

from .job import running_job

FORMAT = "%(levelname)s %(name)s: %(message)s"


class LogHandler(logging.Handler):
    """Adds the records that a task function causes to the log of its task, and ignores all other records.

    The records of a function that takes many tasks go to each of them. Those of the SDK itself are ignored.
    """

    def __init__(self, level: int | str = logging.NOTSET) -> None:
        """The default format has no time, because each line of a task's log begins with one."""
        super().__init__(level)
        self.setFormatter(logging.Formatter(FORMAT))

    def emit(self, record: logging.LogRecord) -> None:
        """Adds a record to the log of the task in progress."""
        job = running_job()
        if job is None or record.name == "codeq":
            return
        try:
            text = self.format(record)
        except Exception:
            self.handleError(record)
            return
        for each in job.group or [job]:
            each.log(text)
