"""A function runs on the defaults of its dataclass if the payload has only other members."""

from dataclasses import dataclass

from codeq import Codeq

app = Codeq()


@dataclass
class Options:
    """Each field has a default."""

    days: int = 30


@app.task("clean")
def clean(options: Options) -> dict:
    """Returns what it has received."""
    return {"days": options.days}


with app.worker():
    result = app.create("clean", {"requestedBy": "ops"}).result()
assert result == {"days": 30}, result
