"""Keeps the search index up to date, with one update after each burst of changes."""

from .app import app
from .database import enqueue, transaction


def save_product(product: int, name: str, cents: int) -> None:
    """Stores a product, and has it indexed two seconds after its last change."""
    with transaction() as db:
        db.execute(
            "INSERT INTO products VALUES (%s, %s, %s) ON CONFLICT (id) DO UPDATE SET name = excluded.name, cents = excluded.cents",
            [product, name, cents],
        )
        enqueue(db, "index", {"product": product}, delaySeconds=2, idempotencyKey=f"product-{product}", idempotencyMode="debounce")


@app.task("index")
def index(product: int) -> None:
    """Indexes the product as it is now."""
    with transaction() as db:
        db.execute(
            "INSERT INTO search_index SELECT id, to_tsvector('english', name) FROM products WHERE id = %s "
            "ON CONFLICT (product) DO UPDATE SET words = excluded.words",
            [product],
        )


def find(text: str) -> list[int]:
    """Returns the products whose names have these words."""
    with transaction() as db:
        query = "SELECT product FROM search_index WHERE words @@ plainto_tsquery('english', %s) ORDER BY product"
        return [product for (product,) in db.execute(query, [text])]
