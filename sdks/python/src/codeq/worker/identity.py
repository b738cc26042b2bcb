"""How a worker's process names itself to the server."""

import functools
import os
import re
import secrets
import socket

INSTANCE_MAX = 64
HOST_MAX = 253


def default_instance() -> str:
    """Returns `HOST:PID`."""
    process = f":{os.getpid()}"
    # The end of a long name tells the pods of a deployment apart.
    return _host().partition(".")[0][len(process) - INSTANCE_MAX :] + process


def worker_header(slots: int) -> str:
    """Returns the value of the header `Codeq-Worker`."""
    return f"host={_host()[:HOST_MAX]}, slots={slots}, run={_run(os.getpid())}"


def _host() -> str:
    return re.sub("[^A-Za-z0-9._-]", "-", socket.gethostname())


@functools.cache
def _run(_process: int) -> str:
    """Returns a value that tells this process from an earlier one with the same name. A forked process gets its own."""
    return secrets.token_hex(8)
