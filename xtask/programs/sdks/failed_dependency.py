"""A function that runs after a failure reads the missing result as `None`, which the return hint allows."""

import time

from codeq import Codeq, Fail, current_job

app = Codeq()


@app.task("count")
def count() -> int | None:
    """Fails."""
    raise Fail("no such file")


@app.task("report", max_attempts=1)
def report() -> dict:
    """Returns the value of its input."""
    return {"count": count.value_of(current_job().task.depends_on["count"].result)}


batch = app.batches.create([count.prepare().named("count"), report.prepare().after("count", if_failed="run")])
with app.worker():
    while not (reporter := list(app.batches.tasks(batch.id))[-1].task_id):
        time.sleep(0.05)
    end = app.wait(reporter)
assert end.result == {"count": None}, end
