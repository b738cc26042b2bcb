"""The batches of the test mode: dependencies, children, results and callbacks."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from .errors import Problem, Refused
from .task import ENDED

Json = dict[str, Any]
UNSUCCESSFUL = ENDED - {"COMPLETED"}


@dataclass(eq=False)
class Member:
    """A task of a batch, or a child batch."""

    new: Json
    """The task as in the request."""
    dependencies: list[tuple[Member, str]] = field(default_factory=list)
    """Each with its `ifFailed`."""
    is_final: bool = False
    """Whether it has `dependsOnAll`, or depends on a task that is final."""
    task: Json | None = None
    child: MemoryBatch | None = None
    is_cancelled: bool = False
    parent: int | None = None
    """The number of the task that has added it."""

    @property
    def state(self) -> str:
        """`WAITING`, `ACTIVE`, or the state in which it has ended."""
        if self.child:
            return {"SUCCEEDED": "COMPLETED", "FAILED": "FAILED"}.get(self.child.state, "ACTIVE")
        if self.task is None:
            return "CANCELLED" if self.is_cancelled else "WAITING"
        return str(self.task["state"]) if self.task["state"] in ENDED else "ACTIVE"


@dataclass(eq=False)
class MemoryBatch:
    """A batch of the test mode."""

    shown: Json
    """The members of its response that never change."""
    callbacks: Json
    is_sealed: bool = False
    members: list[Member] = field(default_factory=list)
    called: dict[str, str] = field(default_factory=dict)
    """The ids of its callback tasks, by condition."""

    @property
    def state(self) -> str:
        """`OPEN`, `RUNNING`, `SUCCEEDED` or `FAILED`."""
        states = {member.state for member in self.members}
        if not self.is_sealed:
            return "OPEN"
        return "RUNNING" if "ACTIVE" in states else "SUCCEEDED" if states <= {"COMPLETED"} else "FAILED"

    def add(self, tasks: list[Json], parent: int | None = None) -> None:
        """Adds all tasks, or raises `Refused`."""
        added: list[Member] = []
        names = {member.new["name"]: member for member in self.members if "name" in member.new}
        for new in tasks:
            member = Member(new, parent=parent)
            for given in new.get("dependsOn", ()):
                dependency = {"name": given} if isinstance(given, str) else given
                if dependency["name"] not in names:
                    raise refusal(400, "invalid_dependency", f"no earlier task has the name {dependency['name']!r}")
                member.dependencies.append((names[dependency["name"]], dependency.get("ifFailed") or new.get("ifFailed", "wait")))
            member.is_final = new.get("dependsOnAll", False) or any(each.is_final for each, _ in member.dependencies)
            if "name" in new and names.setdefault(new["name"], member) is not member:
                raise refusal(400, "invalid_dependency", f"two tasks have the name {new['name']!r}")
            added.append(member)
        self.members += added

    def conditions(self, member: Member) -> list[tuple[str, str]]:
        """Returns the state of all that a member waits for, each with its `ifFailed`."""
        found = [(each.state, rule) for each, rule in member.dependencies]
        if member.new.get("dependsOnAll"):
            states = {each.state for each in self.members if not each.is_final}
            is_running = not self.is_sealed or "ACTIVE" in states
            state = "ACTIVE" if is_running else "COMPLETED" if states <= {"COMPLETED"} else "FAILED"
            found.append((state, member.new.get("ifFailed", "wait")))
        return found

    def view(self) -> Json:
        """Returns the batch as the server shows it."""
        states = [member.state.lower() for member in self.members]
        counts = {state: states.count(state) for state in ("waiting", "active", "completed", "failed", "dead", "cancelled")}
        called = [{"when": when, "taskId": task} for when, task in self.called.items()]
        return {**self.shown, "state": self.state, "counts": counts, "sealed": self.is_sealed, "cancelled": False, "called": called}


class MemoryBatches:
    """The batches of a test. Its methods raise `Refused` where the server refuses."""

    def __init__(self, create: Callable[[Json], Json], records: dict[str, Json], ignore: Callable[[str], None]) -> None:
        """`create` puts a task into its queue. `records` has the results of ended tasks, by id. `ignore` warns."""
        self._create, self._records, self._ignore = create, records, ignore
        self._batches: dict[str, MemoryBatch] = {}
        self._done: dict[tuple[str, str], MemoryBatch] = {}
        """The answer to each request that has had its effect, by its route or task and its key."""

    def answer(self, method: str, path: str, body: Json, key: str, queues: list[str] | None) -> Json | None:
        """Answers a request for a path below `batches`; `queues` selects results. Returns `None` for an unknown route."""
        name, _, action = path.partition("/")
        if not name:
            return self._once(path, key, lambda: self._new(body)) if method == "POST" else None
        batch = self._batches.get(name)
        if batch is None:
            raise refusal(404, "batch_not_found", "the test has no batch with this id")
        if (method, action) == ("POST", "tasks"):
            return self._once(path, key, lambda: self._add(batch, body))
        if (method, action) == ("GET", "tasks"):
            return {"tasks": [_listed(batch, number) for number in range(len(batch.members))]}
        if (method, action) == ("GET", "results"):
            ended = [(number, each) for number, each in enumerate(batch.members) if each.state in ENDED and not each.is_final]
            rows = [_listed(batch, number) | self._result(each) for number, each in ended]
            return {"results": [row for row in rows if queues is None or row["command"] in queues]}
        return batch.view() if (method, action) == ("GET", "") else None

    def add_children(self, task: Json, body: Json) -> Json:
        """Adds the tasks or the child batch of a running task."""
        batch = self._batches.get(task.get("batchId", ""))
        if batch is None:
            raise refusal(409, "not_in_batch", "the task belongs to no batch")
        if task["id"] in batch.called.values():
            raise refusal(409, "batch_sealed", "a callback task cannot add to its batch")

        def add() -> MemoryBatch:
            if task["attempts"] > 1 or "batchKey" in body or any("key" in new for new in body.get("batch", body)["tasks"]):
                self._ignore("the keys and contents of single children, and recognises only equal calls")
            number = next(number for number, member in enumerate(batch.members) if member.task is task)
            if "tasks" in body:
                batch.add(body["tasks"], number)
                return batch
            child = self._new(body["batch"], parent=batch.shown["batchId"])
            batch.members.append(Member({}, child=child, parent=number))
            return child

        return self._once(task["id"], body["key"], add)

    def advance(self) -> None:
        """Starts or cancels the tasks whose dependencies have ended, and starts the callbacks that are due."""
        # A parent sees the state of its children, which are younger.
        for batch in reversed(self._batches.values()):
            waiting = [member for member in batch.members if member.state == "WAITING"]
            for member in sorted(waiting, key=lambda each: each.is_final):
                self._advance(batch, member)
            state, has_died = batch.state, any(member.state in ("FAILED", "DEAD") for member in batch.members)
            due = {"died": has_died, "succeeded": state == "SUCCEEDED", "ended": state in ("SUCCEEDED", "FAILED")}
            for when, new in batch.callbacks.items():
                if due[when] and when not in batch.called:
                    batch.called[when] = self._create({**new, "batchId": batch.shown["batchId"]})["id"]

    def _advance(self, batch: MemoryBatch, member: Member) -> None:
        conditions = batch.conditions(member)
        if any(state in UNSUCCESSFUL and rule == "cancel" for state, rule in conditions):
            member.is_cancelled = True
        elif all(state == "COMPLETED" or (state in UNSUCCESSFUL and rule == "run") for state, rule in conditions):
            inputs = [self._input(each) for each, _ in member.dependencies]
            member.task = self._create({**member.new, "batchId": batch.shown["batchId"], "dependsOn": inputs})

    def _input(self, member: Member) -> Json:
        state = {} if member.state == "COMPLETED" else {"state": member.state}
        return {"name": member.new["name"], "taskId": member.task["id"] if member.task else "", **state, **self._result(member)}

    def _result(self, member: Member) -> Json:
        record = self._records.get(member.task["id"], {}) if member.task else {}
        return {name: record[name] for name in ("result", "error") if name in record}

    def _once(self, scope: str, key: str, change: Callable[[], MemoryBatch]) -> Json:
        if (scope, key) not in self._done:
            self._done[scope, key] = change()
            self.advance()
        return self._done[scope, key].view()

    def _new(self, body: Json, parent: str | None = None) -> MemoryBatch:
        name, now = f"test-batch-{len(self._batches) + 1}", datetime.now(UTC).isoformat()
        shown = {"batchId": name, "name": body.get("name"), "labels": body.get("labels"), "parentId": parent, "createdAt": now}
        batch = MemoryBatch(shown, body["callbacks"], is_sealed=not body.get("open"))
        batch.add(body["tasks"])
        self._batches[name] = batch
        return batch

    def _add(self, batch: MemoryBatch, body: Json) -> MemoryBatch:
        if batch.is_sealed and body["tasks"]:
            raise refusal(409, "batch_sealed", "the batch is sealed")
        batch.add(body["tasks"])
        batch.is_sealed = batch.is_sealed or body["seal"]
        return batch


def _listed(batch: MemoryBatch, number: int) -> Json:
    member = batch.members[number]
    return {
        "number": number,
        "name": member.new.get("name"),
        "state": member.state,
        "command": member.new.get("command"),
        "parent": member.parent,
        "taskId": member.task["id"] if member.task else None,
        "childBatchId": member.child.shown["batchId"] if member.child else None,
        "dependsOn": [batch.members.index(each) for each, _ in member.dependencies],
        "dependsOnAll": member.new.get("dependsOnAll"),
    }


def refusal(status: int, code: str, text: str) -> Refused:
    """Returns the error for a request that the server would refuse."""
    return Refused(Problem(status, code, text, definite=True))
