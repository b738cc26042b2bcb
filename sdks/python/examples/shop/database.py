"""The connection to PostgreSQL, and tasks that belong to its transactions."""

import os

import psycopg
from psycopg.rows import TupleRow
from psycopg.types.json import Json


def transaction() -> psycopg.Connection[TupleRow]:
    """Returns a connection that commits and closes at the end of its `with` block. A larger shop would use a pool."""
    return psycopg.connect(os.environ["DATABASE_URL"])


def enqueue(db: psycopg.Connection[TupleRow], queue: str, payload: object, **options: object) -> None:
    """Creates a task if the transaction commits. `options` have the names of the HTTP API."""
    db.execute("INSERT INTO codeq_outbox (task) VALUES (%s)", [Json({"command": queue, "payload": payload, **options})])
