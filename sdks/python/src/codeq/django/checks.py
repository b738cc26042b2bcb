"""The system checks of a backend. The manual lists their ids."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.tasks.backends.base import BaseTaskBackend

from ..options import QUEUE_NAME
from . import options
from .discovery import AnyTask, discover
from .payloads import level


def of_backend(backend: BaseTaskBackend) -> Iterator[checks.CheckMessage]:
    """Returns what is wrong with the settings and the tasks of a backend."""
    where = f"TASKS[{backend.alias!r}]"
    try:
        options.worker_client(backend.alias, backend.options)
        options.by_pattern(backend.options)
    except ImproperlyConfigured as error:
        yield checks.Error(str(error), obj=where, id="codeq.E001")
    found = discover(backend.alias)
    for queue in sorted({*backend.queues, *(task.queue_name for task in found.tasks)}):
        if not QUEUE_NAME.fullmatch(queue):
            yield checks.Error(f"invalid queue name {queue!r}", "Use 1 to 128 letters, digits and . _ : -", where, "codeq.E002")
    if not apps.is_installed("codeq.django"):
        yield checks.Warning("the command codeq_worker is missing", 'Add "codeq.django" to INSTALLED_APPS.', where, "codeq.W001")
    for module, failure in found.failures.items():
        yield checks.Warning(f"cannot import {module}: {failure!r}", "Workers cannot run its tasks.", where, "codeq.W002")
    for priorities in _sharing_a_level(found.tasks):
        text = f"the priorities {', '.join(map(str, priorities))} are the same priority at the server"
        yield checks.Warning(text, "-100, -10, -2, -1, 0, 1, 2, 10, 50 and 100 are distinct.", where, "codeq.W003")


def _sharing_a_level(tasks: Iterable[AnyTask]) -> list[list[int]]:
    by_level = defaultdict(set)
    for task in tasks:
        by_level[level(task.priority)].add(task.priority)
    return [sorted(priorities) for priorities in by_level.values() if len(priorities) > 1]
