"""A function reads two results that exceed the limit of `dependsOn` together, and fetches the omitted one itself."""

import time

from codeq import Codeq, current_job

app = Codeq()


@app.task("make")
def make() -> dict:
    """Returns 600 kB."""
    return {"text": "x" * 600_000}


@app.task("read", max_attempts=1)
def read() -> dict:
    """Returns the sizes of its inputs."""
    inputs = [each.value or app.wait(each.task_id).result for each in current_job().task.depends_on.values()]
    return {"sizes": [len(each["text"]) for each in inputs]}


batch = app.batches.create([make.prepare().named("a"), make.prepare().named("b"), read.prepare().after("a", "b")])
with app.worker():
    while not (reader := list(app.batches.tasks(batch.id))[-1].task_id):
        time.sleep(0.05)
    end = app.wait(reader)
assert end.result == {"sizes": [600_000, 600_000]}, end
