"""Runs the programs of README.md."""

import os
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest
from harness import LONGEST, Server, until

from codeq import Codeq, TaskFailed

SDK = Path(__file__).parents[1]
BLOCKS = re.findall(r"^```(\w+)(?: file=(\S+))?\n(.*?)^```", (SDK / "README.md").read_text(), re.DOTALL | re.MULTILINE)


def environment(server: Server) -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "CODEQ_ENDPOINTS": server.url, "PYTHONPATH": str(SDK / "src")}


def test_the_first_program_and_its_worker(server: Server, tmp_path: Path) -> None:
    [(name, program)] = [(file, text) for language, file, text in BLOCKS if file]
    assert len([line for line in program.splitlines() if line.strip()]) <= 10
    (tmp_path / name).write_text(program)
    settings = {"cwd": tmp_path, "env": environment(server)}
    created = subprocess.run([sys.executable, name], stdout=subprocess.PIPE, text=True, check=True, **settings)  # type: ignore[call-overload]
    [command] = [text.split() for language, _, text in BLOCKS if "codeq worker" in text and language == "sh"]
    worker = subprocess.Popen([sys.executable, *command[1:]], **settings)  # type: ignore[call-overload]
    try:
        assert Codeq(server.url).wait(created.stdout.split()[1], LONGEST).result == {"sent": "you@example.org"}
    finally:
        worker.terminate()
        assert worker.wait(LONGEST) == 0


def test_the_other_snippets(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CODEQ_ENDPOINTS", server.url)
    programs = [text for language, file, text in BLOCKS if language == "python"]
    # Type hints are looked up in the module.
    module = ModuleType("readme")
    monkeypatch.setitem(sys.modules, "readme", module)

    def run(program: str) -> None:
        exec(compile(program, "README.md", "exec", dont_inherit=True), vars(module))

    run(programs[0])
    with module.app.worker():
        for program in programs[1:]:
            run(program)
    with module.app.worker(["plan", "visit", "total", "order", "charge"]):
        charged = module.app.wait(module.charge.create(100015).id, LONGEST).id
        module.show_logs(charged)
        assert re.search(r"order 100015\n.* WARNING shop: the card", module.app.logs(charged).logs[0].text)
        assert module.order.call(7) == "receipt-7"
        until(lambda: module.app.batches.get(module.crawl.id).state == "SUCCEEDED", "the crawl has ended")
        assert [row.value for row in module.app.batches.results(module.crawl.id, queue="total", final=True)] == [9]
        nightly = module.app.schedules.run("plan", "nightly").batch_id
        until(lambda: module.app.batches.get(nightly).state == "SUCCEEDED", "the scheduled crawl has ended")
        assert [row.value for row in module.app.batches.results(nightly, queue="total", final=True)] == [9]
    with module.app.testing():
        assert module.write_report.call(module.Report(7, module.date(2030, 1, 31))) == "7-2030-01.pdf"
        assert module.import_file.call("a.csv") == 1
        with pytest.raises(TaskFailed, match="no path"):
            module.import_file.call("")
    module.test_a_reminder()
