"""The type and the stack of an exception, as a failed attempt reports them beside its message."""

import traceback

TYPE_MAX = 256
STACK_MAX = 32 << 10
"""Limits of the server in bytes."""
GAP = "\n... {} bytes are missing ...\n"
"""Replaces the middle of a long stack. The server knows this line, and adds to its number if it cuts again."""
IMPLICIT_MODULES = ("builtins", "__main__", "__mp_main__")
"""Modules that are no part of the name of a type. The last one is the main program in a worker process."""


def describe(error: BaseException, cause: BaseException, stack: str | None = None) -> dict[str, str]:
    """Returns the members of a report: the type of `cause`, and `stack` or else the traceback of `error` if it was raised."""
    kind = type(cause)
    name = kind.__qualname__ if kind.__module__ in IMPLICIT_MODULES else f"{kind.__module__}.{kind.__qualname__}"
    members = {"errorType": _encoded(name)[:TYPE_MAX].decode(errors="ignore")}
    if stack or error.__traceback__ or cause.__traceback__:
        members["errorStack"] = _without_middle(_encoded(stack or stack_of(error)))
    return members


def stack_of(error: BaseException) -> str:
    """Returns the traceback of an exception with its causes, as Python prints it."""
    try:
        return "".join(traceback.format_exception(error))
    except Exception:  # Formatting reads attributes of the exception, which can raise.
        return "".join(traceback.format_tb(error.__traceback__))


def _encoded(text: str) -> bytes:
    return text.encode(errors="backslashreplace")


def _without_middle(stack: bytes) -> str:
    if len(stack) <= STACK_MAX:
        return stack.decode()
    half = (STACK_MAX - len(GAP.format(len(stack)))) // 2
    head, tail = stack[:half].decode(errors="ignore"), stack[-half:].decode(errors="ignore")
    return head + GAP.format(len(stack) - len(head.encode()) - len(tail.encode())) + tail
