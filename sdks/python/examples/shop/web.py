"""The web application, for `uvicorn shop.web:web`. A real shop would also check who the caller is."""

from contextlib import suppress
from dataclasses import dataclass

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

from codeq import Error, Refused

from . import search, statements
from .app import app
from .database import enqueue, transaction

web = FastAPI()


@dataclass
class Product:
    """What the shop sells."""

    name: str
    cents: int


@dataclass
class Order:
    """One product for the customer with this mail address."""

    customer: str
    product: int


@web.put("/products/{product}", status_code=204)
def save_product(product: int, body: Product) -> None:
    """Adds or changes a product."""
    search.save_product(product, body.name, body.cents)


@web.get("/products")
def find_products(text: str) -> list[int]:
    """Searches the index."""
    return search.find(text)


@web.post("/orders", status_code=201)
def place_order(body: Order) -> dict[str, int]:
    """Stores an order together with the task that confirms it. This works while codeq is unavailable."""
    with transaction() as db:
        query = "INSERT INTO orders (customer, product, cents) SELECT %s, id, cents FROM products WHERE id = %s RETURNING id"
        if not (row := db.execute(query, [body.customer, body.product]).fetchone()):
            raise HTTPException(404, "no such product")
        enqueue(db, "mail", {"order": row[0]})
    return {"order": row[0]}


@web.post("/customers/{customer}/statements", status_code=202)
def request_statement(customer: str) -> dict[str, str]:
    """Begins a statement. The caller needs the id of its task, so it does not pass through the outbox."""
    return {"statement": statements.request_statement(customer)}


@web.get("/statements/{task}")
async def read_statement(task: str) -> dict[str, object]:
    """Waits up to a second for the result, and otherwise shows the progress."""
    with suppress(TimeoutError):
        ended = await app.await_task(task, 1)
        return {"state": ended.state, "result": ended.result}
    running = await app.aget(task)
    return {"state": running.state, "progress": running.progress}


@web.delete("/statements/{task}", status_code=202)
async def cancel_statement(task: str) -> None:
    """Cancels a statement. A running one stops at its next progress report."""
    await app.acancel(task)


@web.exception_handler(Error)
async def answer_error(_request: Request, error: Error) -> JSONResponse:
    """Answers a request whose call to codeq has failed."""
    status = error.problem.status if isinstance(error, Refused) else 503
    return JSONResponse({"code": error.code}, status if status in (400, 404, 409) else 503)
