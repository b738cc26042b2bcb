"""Writes the statement of a customer: a long task that shows its progress, and that the customer can cancel."""

from codeq import Release, current_job

from .app import app
from .database import transaction

PAGE = 100
"""Number of orders between two progress reports."""


def request_statement(customer: str) -> str:
    """Returns the id of the task. The policy of the queue runs one task of each fairness key at a time."""
    return statement.options(fairness_key=customer).create(customer).id


@app.task("statement")
def statement(customer: str) -> dict[str, int]:
    """Attaches the orders of a customer as a file, and returns their sum."""
    job, lines = current_job(), ["order,cents\n"]
    with transaction() as db:
        orders = db.execute("SELECT id, cents FROM orders WHERE customer = %s ORDER BY id", [customer]).fetchall()
    for done in range(0, len(orders), PAGE):
        job.progress(100 * done // len(orders), f"{done} of {len(orders)} orders")
        if job.interruption:
            raise Release  # A cancelled task ends. After a deployment, another worker runs it.
        lines += (f"{order},{cents}\n" for order, cents in orders[done : done + PAGE])
    job.attach("orders.csv", "".join(lines).encode(), content_type="text/csv")
    return {"orders": len(orders), "cents": sum(cents for _, cents in orders)}
