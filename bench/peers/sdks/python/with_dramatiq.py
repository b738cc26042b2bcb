"""The producer and the worker with Dramatiq. ../libraries.py describes the modes."""

import os
import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(host="127.0.0.1", port=int(os.environ["REDIS_PORT"])))


@dramatiq.actor
def nothing(text: str) -> None:
    """Does nothing."""


if __name__ == "__main__":
    if sys.argv[1] == "work":
        os.execv(sys.executable, [sys.executable, "-m", "dramatiq", "with_dramatiq", "--processes=1", "--log-file=dramatiq.log"])
    else:
        for line in sys.stdin:
            for _ in range(int(line)):
                nothing.send("x" * 100)
            print(flush=True)
