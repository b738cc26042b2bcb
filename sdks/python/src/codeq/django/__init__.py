"""A backend for `django.tasks`. It needs Django 6.

    INSTALLED_APPS += ["codeq.django"]
    TASKS = {"default": {"BACKEND": "codeq.django.CodeqBackend"}}

Reading order: `backend`, `options`, `rules`, `payloads` (a call as a task of the server), `results`, `discovery`,
`handler` (what workers run), `coroutines`, `commit`, `checks`.
"""

from .backend import CodeqBackend
from .commit import on_commit
from .results import AttemptFailed, TaskCancelled

__all__ = ["AttemptFailed", "CodeqBackend", "TaskCancelled", "on_commit"]
