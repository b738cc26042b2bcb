"""The producer and the worker with codeq. ../libraries.py describes the modes."""

import sys

from codeq import Codeq

app = Codeq()


@app.task("bench")
def nothing(text: str) -> None:
    """Does nothing."""


if __name__ == "__main__":
    if sys.argv[1] == "work":
        app.work()
    else:
        for line in sys.stdin:
            for _ in range(int(line)):
                nothing.create("x" * 100)
            print(flush=True)
