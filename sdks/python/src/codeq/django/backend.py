"""The backend: creates tasks and reads their results."""

from collections.abc import Iterable, Mapping
from typing import Any, cast

from django.core.checks import CheckMessage
from django.tasks import Task, TaskResult
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued

from ..app import Codeq
from ..convert import Mismatch
from ..errors import Refused
from ..http.tokens import held
from . import checks, options
from .payloads import Call
from .results import AnyResult, result_of


class CodeqBackend(BaseTaskBackend):
    """Stores the tasks of Django in codeq. Each queue of Django is the queue with the same name."""

    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    @property
    def client(self) -> Codeq:
        """The client of the SDK. All threads share it, and the worker uses its middleware and hooks."""
        return options.client(self.alias, self.options)

    def enqueue[**P, R](self, task: Task[P, R], args: Iterable[Any], kwargs: Mapping[str, Any]) -> TaskResult[P, R]:
        """Creates a task. Raises `codeq.Error` if no server accepts it."""
        self.validate_task(task)
        call = Call.of(task, args, kwargs)
        chosen = options.of_task(task.module_path, self.options) | call.options()
        result = result_of(call, self.client.create(task.queue_name, call.payload(), **chosen).task)
        held.set(None)  # After a commit, the receivers of the signal choose their own tenants.
        task_enqueued.send(type(self), task_result=result)
        return cast("TaskResult[P, R]", result)

    def get_result(self, result_id: str) -> AnyResult:
        """Reads a task. Raises `InvalidTask` if its function no longer exists, and `codeq.Error` if no server answers."""
        client, name = self.client, str(result_id)
        if not name:
            raise TaskResultDoesNotExist(result_id)
        try:
            stored = client.get(name)
            call = Call.parse(stored, self.alias)
            if stored.state == "COMPLETED":
                stored = client.wait(name)
            return result_of(call, stored, client.history(name) if stored.attempts else ())
        except Mismatch as mismatch:
            raise TaskResultDoesNotExist(f"{result_id}: {mismatch}") from mismatch
        except Refused as refusal:
            if refusal.code == "task_not_found":
                raise TaskResultDoesNotExist(result_id) from refusal
            raise

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Checks the settings and the tasks, without a request."""
        return list(checks.of_backend(self))
