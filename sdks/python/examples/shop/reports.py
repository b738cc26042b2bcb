"""Sums up the last day each night: one task for each customer, and a final one that adds their results."""

from datetime import datetime

from codeq import current_job

from .app import app
from .database import transaction

DAY = "placed_at >= %(until)s - interval '24 hours' AND placed_at < %(until)s"


@app.task("report.plan")
def plan() -> None:
    """Adds the other tasks to its batch. The time is the same in each attempt, so a retry adds none twice."""
    job = current_job()
    until = job.task.scheduled_for or job.task.created_at
    with transaction() as db:
        customers = db.execute(f"SELECT DISTINCT customer FROM orders WHERE {DAY}", {"until": until}).fetchall()
    job.add_tasks([*(part.prepare(customer, until) for (customer,) in customers), total.prepare(until).after_all()])


@app.task("report.part")
def part(customer: str, until: datetime) -> int:
    """Returns what one customer has spent."""
    with transaction() as db:
        query = f"SELECT sum(cents) FROM orders WHERE customer = %(customer)s AND {DAY}"
        [(cents,)] = db.execute(query, {"customer": customer, "until": until})
    return int(cents)


@app.task("report.total")
def total(until: datetime) -> None:
    """Stores the sum of the parts. Without the queue, the results would include that of `plan`."""
    parts = [row.require_value() for row in current_job().batch_results(queue="report.part")]
    with transaction() as db:
        db.execute("INSERT INTO reports VALUES (%s, %s, %s) ON CONFLICT DO NOTHING", [until, len(parts), sum(parts)])


app.schedules.declare("nightly", plan.prepare(), cron="0 2 * * *", batch=True)
