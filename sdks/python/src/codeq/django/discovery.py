"""Finds the tasks of a project: one by its path, or all in the modules `tasks` of the installed applications."""

from dataclasses import dataclass, field
from importlib import import_module
from types import ModuleType
from typing import Any

from django.apps import apps
from django.tasks import Task
from django.tasks.exceptions import InvalidTask
from django.utils.module_loading import module_has_submodule

type AnyTask = Task[..., Any]


def find(path: str) -> AnyTask:
    """Imports the task whose function has this path. Raises `InvalidTask` if there is none, also for a function without `@task`."""
    module_name, _, name = path.rpartition(".")
    parts = module_name.split(".")
    # Importing a module `__main__` runs a program.
    if not all(parts) or "__main__" in parts:
        raise InvalidTask(f"workers cannot import the task {path!r}; define it in a module such as shop/tasks.py")
    try:
        module = import_module(module_name)
    except ImportError as error:
        raise InvalidTask(f"cannot import the task {path!r}: {error}") from error
    if isinstance(named := vars(module).get(name), Task):
        return named
    for task in _tasks_in(module):  # `other_name = task(function)`
        if task.module_path == path:
            return task
    raise InvalidTask(f"the module {module_name} has no task {name!r}; decorate the function with @task")


@dataclass
class Discovered:
    """The tasks of a backend."""

    tasks: list[AnyTask] = field(default_factory=list)
    failures: dict[str, Exception] = field(default_factory=dict)
    """The modules that cannot be imported. Applications also have modules `tasks` for libraries that may not be installed."""


def discover(alias: str) -> Discovered:
    """Imports the module `tasks` of each installed application, and returns the tasks of the backend `alias` in them."""
    found = Discovered()
    for config in apps.get_app_configs():
        if module_has_submodule(config.module, "tasks"):
            name = f"{config.name}.tasks"
            try:
                found.tasks += [task for task in _tasks_in(import_module(name)) if task.backend == alias]
            except Exception as error:
                found.failures[name] = error
    return found


def _tasks_in(module: ModuleType) -> list[AnyTask]:
    # `isinstance` would evaluate lazy objects.
    return [value for value in list(vars(module).values()) if issubclass(type(value), Task)]
