"""The runner's side of the protocol in README.md."""

import json
import os
import signal
import subprocess
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

from .expectations import LONGEST, Failure, Json, expect, until


@dataclass
class Event:
    """An event of the subject. `at` is the time of its arrival in seconds."""

    name: str
    task: str
    members: Json
    at: float = field(default_factory=time.monotonic)


class Subject:
    """A running subject: sends commands, and collects replies and events."""

    def __init__(self, command: list[str], log: Path, environment: dict[str, str]) -> None:
        """Starts the process."""
        self.log = log
        self._changed = threading.Condition()
        self._replies: dict[int, Json] = {}
        self._events: list[Event] = []
        self._sent: list[str] = []
        self._is_open = True
        with log.open("wb") as errors:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=environment, start_new_session=True
            )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            try:
                message = json.loads(line)
            except ValueError:
                message = {"event": "invalid", "task": "", "line": line.decode(errors="replace")}
            with self._changed:
                if "id" in message:
                    self._replies[message["id"]] = message
                else:
                    self._events.append(Event(message.get("event", ""), message.get("task", ""), message))
                self._changed.notify_all()
        with self._changed:
            self._is_open = False
            self._changed.notify_all()

    @property
    def is_open(self) -> bool:
        """Whether the process still has its standard output, which closes when it ends."""
        return self._is_open

    def send(self, command: str, **members: object) -> int:
        """Sends a command and returns its number for `reply`."""
        with self._changed:
            self._sent.append(f"{command} {members.get('task', '')}".strip())
            number = len(self._sent)
        line = json.dumps({"id": number, "command": command, **members}, ensure_ascii=False) + "\n"
        assert self._process.stdin
        try:
            self._process.stdin.write(line.encode())
            self._process.stdin.flush()
        except OSError as error:
            raise Failure(f"the subject does not read commands: {error}") from error
        return number

    def has_replied(self, number: int) -> bool:
        """Whether `reply` would return at once."""
        with self._changed:
            return number in self._replies or not self._is_open

    def reply(self, number: int) -> Json:
        """Waits for the reply to a command."""
        with self._changed:
            self._changed.wait_for(lambda: number in self._replies or not self._is_open, LONGEST)
            expect(number in self._replies or self._is_open, "the subject has ended")
            expect(number in self._replies, f"no reply to {self._sent[number - 1]} within {LONGEST:.0f} s")
            return self._replies[number]

    def success(self, number: int) -> Json:
        """Waits for the reply to a command. Fails the scenario if the command failed."""
        reply = self.reply(number)
        expect("code" not in reply, f"{self._sent[number - 1]} failed: {reply}")
        return reply

    def ask(self, command: str, **members: object) -> Json:
        """Sends a command and returns its reply. Fails the scenario if the command failed."""
        return self.success(self.send(command, **members))

    def create(self, queue: str, payload: object, **members: object) -> str:
        """Creates a task and returns its id."""
        task = self.ask("create", queue=queue, payload=payload, **members).get("task")
        expect(isinstance(task, str) and task, f"create replied without a task id: {task!r}")
        return str(task)

    def wait(self, task: str) -> int:
        """Begins to wait for the end of a task, and returns the number for `reply`."""
        return self.send("await", task=task, timeoutMs=3_600_000)

    def result(self, task: str) -> Json:
        """Waits for the end of a task."""
        return self.success(self.wait(task))

    def events(self, name: str = "", task: str = "") -> list[Event]:
        """Returns the events so far, filtered by name and task."""
        with self._changed:
            return [each for each in self._events if name in ("", each.name) and task in ("", each.task)]

    def event(self, name: str, task: str, count: int = 1) -> Event:
        """Waits for an event, or for its repetition number `count`, and returns it."""
        until(lambda: len(self.events(name, task)) >= count, f"{count} × event {name} of task {task}")
        return self.events(name, task)[count - 1]

    def resources(self) -> int:
        """Returns the number of descriptors and threads of the process. It needs Linux."""
        return sum(len(list(Path(f"/proc/{self._process.pid}/{kind}").iterdir())) for kind in ("fd", "task"))

    def kill(self) -> None:
        """Ends the process group of the subject with SIGKILL. The subject may have started a process of its own."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def end(self) -> None:
        """Closes the standard input and expects the subject to end."""
        assert self._process.stdin
        try:
            self._process.stdin.close()
            self._process.wait(10)
        except OSError, subprocess.TimeoutExpired:
            pass
        self.kill()
