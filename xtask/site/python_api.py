"""Runs pdoc with the arguments of this program, on the methods of the Python SDK as their callers see them.

The SDK writes each route once, as a generator that returns `Flow[T]`, and wraps it in a blocking and an asyncio method.
pdoc documents the wrapped function, so it would show both methods as blocking and with that internal type.
"""

import inspect
import runpy
from types import FunctionType

from codeq.routes.base import Routes


def describe(group: type[Routes]) -> None:
    """Gives each method of a class and of its subclasses a wrapped function with the public signature. It is never called."""
    for method in vars(group).values():
        flow = getattr(method, "__wrapped__", None)
        if not inspect.isfunction(flow) or not flow.__annotations__.get("return", "").startswith("Flow["):
            continue
        kind = inspect.CO_COROUTINE if inspect.iscoroutinefunction(method) else 0
        code = flow.__code__.replace(co_flags=flow.__code__.co_flags & ~inspect.CO_GENERATOR | kind)
        public = FunctionType(code, flow.__globals__, argdefs=flow.__defaults__, closure=flow.__closure__)
        public.__kwdefaults__ = flow.__kwdefaults__
        public.__annotations__ = {**flow.__annotations__, "return": flow.__annotations__["return"].removeprefix("Flow[")[:-1]}
        method.__wrapped__ = public
    for subclass in group.__subclasses__():
        describe(subclass)


if __name__ == "__main__":
    describe(Routes)
    runpy.run_module("pdoc", run_name="__main__")
