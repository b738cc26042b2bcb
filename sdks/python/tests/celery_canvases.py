"""Random Celery workflows. The same seed gives the same workflows on any broker, with the settings in `PROBE_SETTINGS`."""

import json
import os
import random
import time
from collections import Counter
from pathlib import Path
from typing import Any

from celery import Celery, chain, chord, group
from celery.signals import task_postrun

OTHER = "other"
"""A second queue, to which some retries move."""
HELD = "held"
"""The queue of the steps that a test cancels."""

app = Celery("celery_canvases", set_as_current=False)
app.conf.update(json.loads(os.environ.get("PROBE_SETTINGS", "{}")))


def record(event: str) -> None:
    with Path("events").open("a") as events:
        events.write(f"{event}\n")


def events_in(folder: Path) -> Counter[str]:
    """Returns how often each step has succeeded, retried or failed, and each error callback has run."""
    return Counter((folder / "events").read_text().splitlines())


@app.task(name="step", bind=True, max_retries=2)
def step(self: Any, *inputs: Any, name: str, does: str, changed: bool = False) -> Any:
    """Returns its name with its inputs, so that a result shows the whole workflow before it."""
    # On Redis, the state RETRY could otherwise replace the result of the retry.
    while self.request.retries and not Path(f"{name}.{self.request.retries - 1}").exists():
        time.sleep(0.01)
    is_broken, is_first = not Path("mended").exists(), not self.request.retries
    if (does.startswith("retry") and is_first) or (does == "exhaust" and is_broken):
        record(f"{name} retries")
        kwargs = {"name": name, "does": does, "changed": does == "retry-arguments"}
        raise self.retry(kwargs=kwargs, countdown=0.01, queue=OTHER if does == "retry-queue" else None)
    if does == "fail" and is_broken:
        record(f"{name} fails")
        raise ValueError(name)
    record(f"{name} succeeds")
    if does == "replace":
        raise self.replace(step.s(*inputs, name=f"{name}r", does="succeed"))
    return f"{name}{'!' * changed}{json.dumps(inputs).replace(chr(34), '')}"


@task_postrun.connect
def note_end(task: Any, kwargs: dict[str, Any], state: str, **_: Any) -> None:
    if state == "RETRY":
        Path(f"{kwargs['name']}.{task.request.retries}").touch()


@app.task(name="on_error", shared=False)
def on_error(_request: Any, _error: Any, _traceback: Any, *, name: str) -> None:
    record(f"{name} calls back")


class Workflows:
    """Builds workflows for an application."""

    def __init__(self, celery: Any, seed: int, *, hazard: str) -> None:
        """`hazard` is `revoke`, `cancel` or `none`: what happens to some steps."""
        self._celery, self._random, self._hazard, self._seed = celery, random.Random(seed), hazard, seed
        self.names: list[str] = []
        """The steps, which are also the ids of their calls."""
        self.early: list[str] = []
        """The steps to revoke before they are published."""
        self.late: list[str] = []
        """The steps to revoke while they wait in `HELD`."""

    def next(self) -> Any:
        """Returns a workflow."""
        return self._any(3, is_first=True)

    def _any(self, depth: int, *, is_first: bool, kinds: tuple[str, ...] = ("step", "chain", "group", "chord")) -> Any:
        kind, app = self._random.choice(kinds) if depth else "step", self._celery
        if kind == "step":
            return self._step(is_first=is_first)
        # Celery flattens a group in a group, and can lose the ids of a chain in a chain.
        inner = tuple(each for each in ("step", "step", "chain", "group", "chord") if each != kind.replace("chord", "group"))
        count = self._random.randint(2, 3)
        parts = [self._any(depth - 1, is_first=is_first and (kind != "chain" or not place), kinds=inner) for place in range(count)]
        if kind == "chain":
            return chain(*parts, self._step(is_first=False), app=app)
        return group(parts, app=app) if kind == "group" else chord(parts, self._step(is_first=False), app=app)

    def _step(self, *, is_first: bool) -> Any:
        self.names.append(name := f"s{self._seed}-{len(self.names)}")
        kinds = ["succeed", "retry", "retry-arguments", "retry-queue", "replace", "fail", "exhaust", "hazard"]
        [does] = self._random.choices(kinds, [20, 4, 2, 2, 2, 1, 1, 2])
        signature = self._celery.signature("step", kwargs={"name": name, "does": does}, task_id=name)
        if self._random.random() < 0.3:
            signature.link_error(self._celery.signature("on_error", kwargs={"name": name}))
        if does == "hazard" and self._hazard == "cancel":
            signature.set(queue=HELD)
        elif does == "hazard" and self._hazard == "revoke":
            (self.late if is_first else self.early).append(name)
            signature.set(queue=HELD if is_first else None)
        return signature
