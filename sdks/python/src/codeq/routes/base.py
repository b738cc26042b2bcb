"""What the groups of routes share: requests, lists, and the conversion of records."""

from __future__ import annotations

import dataclasses
import functools
import re
import typing
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Concatenate
from urllib.parse import quote, urlencode

from ..calls import Flow, Request
from ..convert import dump, load
from ..options import timestamp

if TYPE_CHECKING:
    from ..app import Codeq


class Routes:
    """A group of routes."""

    def __init__(self, app: Codeq) -> None:
        """Sends requests to the servers of `app`."""
        self._app = app

    def _send(self, method: str, route: str, body: Mapping[str, object] | None = None, **fields: Any) -> Flow[Any]:
        """Sends a request without the members of `body` that are `None`, and returns the parsed answer."""
        content = None if body is None else dump({name: value for name, value in body.items() if value is not None})
        if method != "GET":
            route += "&redirect=false" if "?" in route else "?redirect=false"
        answer = yield from self._app._calls.call(Request(method, route, content, **fields))
        return answer.json() if answer.body else None

    def _list[T](
        self,
        route: str,
        member: str,
        read: Callable[[Any], T],
        query: Mapping[str, object] | None = None,
        *,
        first_page: Mapping[str, object] | None = None,
        on_progress: Callable[[int], object] | None = None,
    ) -> Listing[T]:
        """Returns a list. All its pages are read with `query`, and the first one also with `first_page`.

        After each page, `on_progress` gets the number of items that the server has examined since the first page.
        """
        scanned = 0

        def page(cursor: str | None) -> Flow[tuple[list[T], str | None]]:
            nonlocal scanned
            own = {"cursor": cursor} if cursor else first_page or {}
            found = yield from self._send("GET", with_query(route, {**(query or {}), **own}))
            if on_progress:
                scanned = (scanned if cursor else 0) + found.get("scanned", len(found[member]))
                on_progress(scanned)
            return [read(each) for each in found[member]], found.get("nextCursor")

        return Listing(self._app, page)


def both[S: Routes, **P, T](
    flow: Callable[Concatenate[S, P], Flow[T]],
) -> tuple[Callable[Concatenate[S, P], T], Callable[Concatenate[S, P], Coroutine[Any, Any, T]]]:
    """Returns the blocking method and the asyncio method for a method that returns a flow."""

    @functools.wraps(flow)
    def blocking(self: S, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._app._transport.drive(flow(self, *args, **kwargs))

    @functools.wraps(flow)
    async def awaitable(self: S, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._app._transport.adrive(flow(self, *args, **kwargs))

    return blocking, awaitable


class Listing[T]:
    """A list at the server. `for` and `async for` read it page by page."""

    def __init__(self, app: Codeq, page: Callable[[str | None], Flow[tuple[list[T], str | None]]]) -> None:
        """`page` returns the items at a cursor, and the next cursor."""
        self._app, self._page = app, page

    def __iter__(self) -> Iterator[T]:
        cursor = None
        while True:
            items, cursor = self._app._transport.drive(self._page(cursor))
            yield from items
            if not cursor:
                return

    async def __aiter__(self) -> AsyncIterator[T]:
        cursor = None
        while True:
            items, cursor = await self._app._transport.adrive(self._page(cursor))
            for item in items:
                yield item
            if not cursor:
                return


def path(*segments: str) -> str:
    """Returns the path of a route."""
    return "/v1/codeq/" + "/".join(quote(segment, safe="") for segment in segments)


def with_query(route: str, query: Mapping[str, object]) -> str:
    """Adds the parameters that are not `None` to a path. A list repeats its parameter."""
    text = urlencode({name: value for name, value in query.items() if value is not None}, doseq=True, quote_via=quote)
    return f"{route}?{text}" if text else route


def named(name: str, **arguments: Any) -> Any:
    """Declares a field of a record whose name on the wire is not its own in camel case."""
    return dataclasses.field(metadata={"name": name}, **arguments)


def camel_case(name: str) -> str:
    """Returns the name of a field on the wire."""
    return re.sub("_(.)", lambda found: found[1].upper(), name)


@functools.cache
def _fields(kind: Any) -> list[tuple[str, str, Any]]:
    hints = typing.get_type_hints(kind)
    return [(each.name, each.metadata.get("name") or camel_case(each.name), hints[each.name]) for each in dataclasses.fields(kind)]


def read[T](kind: type[T], members: Mapping[str, Any]) -> T:
    """Converts the members of a response to a record. Ignores the members that a later server adds."""
    fields = _fields(typing.cast("Any", kind))
    return kind(**{name: _value(hint, members[field]) for name, field, hint in fields if members.get(field) is not None})


def _value(hint: Any, value: Any) -> Any:
    record = next((each for each in (hint, *typing.get_args(hint)) if dataclasses.is_dataclass(each)), None)
    if not isinstance(record, type):
        return load(hint, value)
    return tuple(read(record, each) for each in value) if isinstance(value, list) else read(record, value)


def write(value: Any) -> Any:
    """Converts a record to the members of a request, without the fields that are `None`."""
    if not dataclasses.is_dataclass(value):
        return timestamp(value) if isinstance(value, datetime) else value
    fields = _fields(typing.cast("Any", type(value)))
    return {field: write(each) for name, field, _ in fields if (each := getattr(value, name)) is not None}
