"""A Celery application. Only its settings know of codeq.

export CELERY_BROKER_URL=codeq://localhost:8080 CELERY_RESULT_BACKEND=codeq://localhost:8080
celery -A celery_orders worker &
python celery_orders.py
"""

import sys

from celery import Celery, chord

app = Celery("celery_orders")
app.conf.broker_transport = "codeq.celery:Transport"
app.conf.broker_connection_retry_on_startup = True  # Celery 5.3 warns without it, with any broker.

CENTS = {"tea": 450, "cup": 1200}


@app.task
def price(article: str, count: int) -> int:
    """Returns the price of an item in cents."""
    return CENTS[article] * count


@app.task
def total(prices: list[int]) -> int:
    """Adds the prices of an order."""
    return sum(prices)


@app.task(acks_late=True, autoretry_for=(ConnectionError,), retry_backoff=True)
def invoice(cents: int, to: str) -> str:
    """Stands for a call to a service that can fail."""
    return f"{to} pays {cents / 100:.2f}"


if __name__ == "__main__":
    order = chord([price.s("tea", 2), price.s("cup", 1)], total.s()) | invoice.s(to="ada@example.com").set(countdown=1)
    sys.stdout.write(order.delay().get(timeout=60) + "\n")
