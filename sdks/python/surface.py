"""Compares the public surface with that of a release, by griffe: `python surface.py RELEASE/sdks/python/src`."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import griffe

PACKAGES = ("codeq", "codeq.worker", "codeq.testing", "codeq.celery", "codeq.django")
"""The names in their `__all__` are public."""
FURTHER = (
    "codeq.routes",
    "codeq.opentelemetry",
    "codeq.testing.TestServer",
)
"""What programs use besides."""
INTERNAL = ("codeq.routes.base.Routes", "codeq.testing.TestServer.aclose")
"""Exceptions: the base of the routes, and a method of the transport that only the SDK called."""


def load(folder: str | Path) -> griffe.Module:
    """Reads the SDK in `folder`."""
    package = griffe.load("codeq", search_paths=[folder], try_relative_path=False, allow_inspection=False)
    assert isinstance(package, griffe.Module)
    add_pairs(package)
    drop_type_variables(package)
    return package


def add_pairs(parent: griffe.Object) -> None:
    """Adds the methods of the form `get, aget = both(_get)`, which griffe does not see."""
    for member in parent.members.values():
        if isinstance(member, griffe.Module):
            add_pairs(member)
        elif isinstance(member, griffe.Class):
            for *names, flow in re.findall(r"(\w+), (\w+) = both\((\w+)\)", member.source):
                for name in names:
                    member.set_member(name, griffe.Function(name, parameters=member[flow].parameters, returns=member[flow].returns))


def drop_type_variables(parent: griffe.Object) -> None:
    """Removes type variables and `Generic` bases, so that `class C(Generic[T])` of a release equals `class C[T]`."""
    for name, member in list(parent.members.items()):
        if isinstance(member, griffe.Module):
            drop_type_variables(member)
        elif isinstance(member, griffe.Class):
            member.bases = [base for base in member.bases if not str(base).startswith("Generic[")]
        elif isinstance(member, griffe.Attribute) and str(member.value).startswith(("TypeVar(", "ParamSpec(")):
            parent.del_member(name)


def public_paths(package: griffe.Module) -> set[str]:
    """Returns the paths under which public objects are exported and defined."""
    modules = [each for each in (package, *package.members.values()) if each.path in PACKAGES]
    exported = [module[str(name)] for module in modules for name in module.exports or ()]
    return {path for each in exported for path in (each.path, each.canonical_path)}


def main(released: str) -> int:
    """Prints the breaking changes and returns the exit status."""
    old, new = load(released), load(Path(__file__).parent / "src")
    public = tuple(f"{path}." for path in (*public_paths(old), *public_paths(new), *FURTHER))
    status = 0
    for breakage in griffe.find_breaking_changes(old, new):
        path = breakage.obj.path
        if (path in PACKAGES or f"{path}.".startswith(public)) and not path.startswith(INTERNAL):
            print(breakage.explain())
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
