"""Runs pdoc with the arguments of this program, on the methods of the Python SDK as their callers see them.

The SDK writes each route once, as a generator that returns `Flow[T]`, and wraps it in a blocking and an asyncio method.
pdoc documents the wrapped function, so it would show both methods as blocking and with that internal type.
"""

import annotationlib
import inspect
import runpy
from types import FunctionType, ModuleType

from codeq import app, function
from codeq.routes import base
from codeq.routes.base import Routes


def describe(group: type[Routes]) -> None:
    """Gives each method of a class and of its subclasses a wrapped function with the public signature. It is never called."""
    for method in vars(group).values():
        flow = getattr(method, "__wrapped__", None)
        if not inspect.isfunction(flow):
            continue
        hints = annotationlib.get_annotations(flow, format=annotationlib.Format.STRING)
        if not hints.get("return", "").startswith("Flow["):
            continue
        kind = inspect.CO_COROUTINE if inspect.iscoroutinefunction(method) else 0
        code = flow.__code__.replace(co_flags=flow.__code__.co_flags & ~inspect.CO_GENERATOR | kind)
        public = FunctionType(code, flow.__globals__, argdefs=flow.__defaults__, closure=flow.__closure__)
        public.__kwdefaults__ = flow.__kwdefaults__
        public.__annotations__ = {**hints, "return": hints["return"].removeprefix("Flow[")[:-1]}
        method.__wrapped__ = public
    for subclass in group.__subclasses__():
        describe(subclass)


def expose_type_parameters(module: ModuleType) -> None:
    """Adds the type parameters of classes and functions to their module, which is the only place where pdoc looks for them."""
    members = list(vars(module).values())
    members += [each for member in members if inspect.isclass(member) for each in vars(member).values()]
    for member in members:
        if inspect.isclass(member) or inspect.isfunction(member):
            vars(module).update({each.__name__: each for each in member.__type_params__})


if __name__ == "__main__":
    describe(Routes)
    for module in (app, base, function):
        expose_type_parameters(module)
    runpy.run_module("pdoc", run_name="__main__")
