"""Converts between Python values and JSON, guided by type hints.

`dump` writes dataclasses, enumerations, times, durations, paths, bytes, UUIDs, decimals, sets and pydantic models besides
the types of the module `json`. `load` reads the same types back. `Parameters` maps the arguments of a function to a payload.
"""

import annotationlib
import base64
import collections.abc
import contextlib
import dataclasses
import enum
import functools
import inspect
import json
import typing
import uuid
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any

from .forms import RecordParameter
from .once import Once

_once = Once()


class Mismatch(ValueError):
    """A JSON value does not match a type hint."""


def dump(value: object) -> bytes:
    """Returns `value` as JSON text.

    Raises `TypeError` or `ValueError` if JSON cannot represent the value.
    """
    return _ENCODER.encode(value).encode()


def _plain(value: Any) -> Any:
    """Converts a value that the module `json` does not know."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(value, "model_dump"):
        members = value.model_dump(mode="json", by_alias=True)
        if _masks_secret(value, members):
            _once.warn("%s has a secret that arrives as asterisks; give its field a serializer", type(value).__qualname__)
        return members
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if isinstance(value, (datetime, date, time)):
        return value.isoformat()
    if isinstance(value, (uuid.UUID, Decimal, PurePath)):
        return str(value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, (collections.abc.Set, collections.abc.Mapping, collections.deque, range)):
        return dict(value) if isinstance(value, collections.abc.Mapping) else list(value)
    raise TypeError(f"a value of type {type(value).__name__} cannot be converted to JSON")


def dump_stable(value: object) -> bytes:
    """Like `dump`, but sorts sets, whose order differs between processes."""
    return _STABLE_ENCODER.encode(value).encode()


def _stable(value: Any) -> Any:
    return sorted(value, key=dump_stable) if isinstance(value, (set, frozenset)) else _plain(value)


def _unmasked(value: Any) -> Any:
    if hasattr(value, "model_dump") and _masks_secret(value, value.model_dump(mode="json")):
        raise TypeError(f"{type(value).__name__} has a secret that would arrive as asterisks; give its field a serializer")
    return _plain(value)


_ENCODER = json.JSONEncoder(default=_plain, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
_STABLE_ENCODER = json.JSONEncoder(default=_stable, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
_STRICT_ENCODER = json.JSONEncoder(default=_unmasked, ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def _masks_secret(model: Any, members: object) -> bool:
    """Whether `members`, the JSON form of a pydantic model, have asterisks in the place of a secret."""
    return "**********" in str(members) and _has_secret(model.model_dump())


def _has_secret(value: Any) -> bool:
    if isinstance(value, (dict, list, tuple, set, frozenset)):
        return any(map(_has_secret, value.values() if isinstance(value, dict) else value))
    return hasattr(value, "get_secret_value")


def load(hint: Any, value: Any, place: str = "value") -> Any:
    """Converts a JSON value to the type `hint`.

    Raises `Mismatch` with the place of the value if it does not fit.
    """
    if type(value) is hint:
        return value
    if hint in (Any, inspect.Parameter.empty, object) or isinstance(hint, typing.TypeVar):
        return value
    if hint is None or hint is type(None):
        return _checked(value, type(None), "null", place)
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if isinstance(hint, typing.NewType):
        return load(hint.__supertype__, value, place)
    if origin in (typing.Annotated, typing.Required, typing.NotRequired, typing.ReadOnly):
        return load(arguments[0], value, place)
    if origin is typing.Union:
        return _load_union(arguments, value, place)
    if origin is typing.Literal:
        if value in arguments:
            return value
        raise Mismatch(f"{place} must be one of {', '.join(map(repr, arguments))}, not {value!r}")
    if isinstance(origin or hint, type):
        return _load_class(origin or hint, hint, arguments, value, place)
    raise Mismatch(f"{place} has the unsupported type hint {hint!r}")


def _load_union(arguments: tuple[Any, ...], value: Any, place: str) -> Any:
    reasons = []
    if isinstance(value, dict):
        # A record ignores members that it does not know, so the one that knows the most comes first.
        arguments = tuple(sorted(arguments, key=lambda each: _distance(each, value)))
    for each in arguments:
        try:
            return load(each, value, place)
        except Mismatch as mismatch:
            if each is not type(None):
                reasons.append(str(mismatch))
    raise Mismatch(" or ".join(reasons))


def _distance(hint: Any, members: dict[str, Any]) -> tuple[int, int]:
    """Returns how many of `members` a record type would drop, and how many of its fields they lack."""
    if dataclasses.is_dataclass(hint):
        names = {field.name for field in dataclasses.fields(hint)}
    elif _is_typed_dict(hint):
        names = set(hint.__annotations__)
    elif hasattr(hint, "model_fields"):
        names = {field.serialization_alias or name for name, field in hint.model_fields.items()}
    else:
        return 0, 0
    return len(members.keys() - names), len(names - members.keys())


PLAIN = {str: "a string", int: "an integer", bool: "a boolean", dict: "an object", list: "a list"}


def _load_class(kind: type, hint: Any, arguments: tuple[Any, ...], value: Any, place: str) -> Any:
    if hasattr(kind, "model_validate"):
        return _parsed(functools.partial(_load_model, kind), value, place)
    if dataclasses.is_dataclass(kind):
        required = {
            field.name
            for field in dataclasses.fields(kind)
            if field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
        }
        hints = {field.name: _hints(kind)[field.name] for field in dataclasses.fields(kind) if field.init}
        return _parsed(lambda members: kind(**members), load_members(hints, required, value, place), place)
    if _is_typed_dict(kind):
        # With postponed annotations, the class does not know which of its keys are `NotRequired`.
        optional = {name for name, each in _hints(kind).items() if typing.get_origin(each) is typing.NotRequired}
        hints = _hints(kind)
        if isinstance(value, dict) and (extra := _extra_items(kind)) is not None:
            hints = {**hints, **{name: extra for name in value if name not in hints}}
        return load_members(hints, vars(kind)["__required_keys__"] - optional, value, place)
    if issubclass(kind, (enum.Enum, PurePath)) or kind in (uuid.UUID, Decimal):
        return _parsed(kind, value, place)
    if kind is timedelta:
        return _parsed(lambda length: timedelta(seconds=length), load(float, value, place), place)
    if kind in (bytes, bytearray) and not isinstance(value, list):
        return _parsed(lambda text: kind(base64.b64decode(text, validate=True)), _checked(value, str, "a string", place), place)
    if kind in (datetime, date, time):
        return _parsed(kind.fromisoformat, _checked(value, str, "a string", place), place)
    if kind is float:
        if isinstance(value, (int, float)) and not isinstance(value, bool):
            return float(value)
        raise Mismatch(f"{place} must be a number, not {_shown(value)}")
    if kind in (str, int, bool):
        return _checked(value, kind, PLAIN[kind], place)
    if issubclass(kind, collections.abc.Iterable):
        return _load_collection(kind, arguments, value, place)
    raise Mismatch(f"{place} has the unsupported type hint {hint!r}")


def _load_model(kind: Any, value: Any) -> Any:
    if isinstance(value, dict):
        # `dump` writes the aliases for serialization, and the model reads those for validation.
        value = dict(value)
        for name, field in kind.model_fields.items():
            read_as = field.validation_alias or name
            if isinstance(read_as, str) and read_as not in value and (field.serialization_alias or name) in value:
                value[read_as] = value.pop(field.serialization_alias or name)
    # A strict model accepts a time as text only from JSON.
    return kind.model_validate_json(json.dumps(value))


def _load_key(hint: Any, name: str, place: str) -> Any:
    """Converts the name of a member. JSON writes numbers, booleans and `None` as text there."""
    try:
        return load(hint, name, place)
    except Mismatch as mismatch:
        try:
            return load(hint, json.loads(name), place)
        except ValueError:
            raise mismatch from None


def _load_collection(kind: Any, arguments: tuple[Any, ...], value: Any, place: str) -> Any:
    if issubclass(kind, collections.abc.Mapping):
        members = _checked(value, dict, "an object", place)
        if arguments:
            keys, values = (*arguments, Any)[:2]
            members = {
                _load_key(keys, name, f"a key of {place}"): load(values, each, f"{place}.{name}") for name, each in members.items()
            }
        return members if inspect.isabstract(kind) or kind is dict else _parsed(kind, members, place)
    if hasattr(kind, "_fields"):
        hints = tuple(_hints(kind).get(name, Any) for name in kind._fields)
        return kind(*_load_collection(tuple, hints, value, place))
    if kind is tuple and arguments and arguments[-1] is not Ellipsis:
        items = _checked(value, list, "a list", place)
        if len(items) != len(arguments):
            raise Mismatch(f"{place} must have {len(arguments)} items, not {len(items)}")
        return tuple(load(each, item, f"{place}[{index}]") for index, (each, item) in enumerate(zip(arguments, items, strict=True)))
    item_hint = arguments[0] if arguments else Any
    items = [load(item_hint, item, f"{place}[{index}]") for index, item in enumerate(_checked(value, list, "a list", place))]
    if inspect.isabstract(kind):
        return iter(items) if kind is collections.abc.Iterator else set(items) if issubclass(kind, collections.abc.Set) else items
    return items if kind is list else _parsed(kind, items, place)


def load_members(hints: dict[str, Any], required: collections.abc.Set[str], value: Any, place: str) -> dict[str, Any]:
    """Converts the members of a JSON object. Ignores members without a hint, so that producers can be updated before workers."""
    members = _checked(value, dict, "an object", place)
    missing = sorted(name for name in required if name not in members)
    if missing:
        raise Mismatch(f"{place} lacks the member {missing[0]!r}")
    return {name: load(hint, members[name], f"{place}.{name}") for name, hint in hints.items() if name in members}


@functools.cache
def _hints(kind: type) -> dict[str, Any]:
    return typing.get_type_hints(kind, include_extras=True)


def _is_typed_dict(kind: Any) -> bool:
    """Unlike `typing.is_typeddict`, also recognizes the class of `typing_extensions`."""
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__required_keys__")


@functools.cache
def _extra_items(kind: type) -> Any:
    """Returns the hint of the members that a `TypedDict` allows beside its keys, or `None`. A subclass inherits it."""
    extra = getattr(kind, "__extra_items__", None)
    # `typing` and `typing_extensions` each have such a sentinel.
    if extra is not None and not repr(extra).endswith("NoExtraItems"):
        return None if extra is typing.Never else extra
    bases = (typing.get_origin(base) or base for base in getattr(kind, "__orig_bases__", ()))
    return next((found for base in bases if _is_typed_dict(base) and (found := _extra_items(base)) is not None), None)


def _checked(value: Any, kind: type, name: str, place: str) -> Any:
    if isinstance(value, kind) and (kind is bool or not isinstance(value, bool)):
        return value
    raise Mismatch(f"{place} must be {name}, not {_shown(value)}")


def _parsed(parse: Callable[[Any], Any], value: Any, place: str) -> Any:
    try:
        return parse(value)
    except (ValueError, ArithmeticError, TypeError, AttributeError) as error:
        raise Mismatch(f"{place} is invalid: {error}") from error


def _shown(value: Any) -> str:
    text = json.dumps(value)
    return text if len(text) <= 50 else f"{text[:50]}…"


def is_record(hint: Any) -> bool:
    """Whether values of a type are JSON objects."""
    kind = typing.get_origin(hint) or hint
    if not isinstance(kind, type):
        return False
    return (
        dataclasses.is_dataclass(kind)
        or _is_typed_dict(kind)
        or hasattr(kind, "model_validate")
        or issubclass(kind, collections.abc.Mapping)
    )


def check_arrival(sent: Any, arrived: Any, place: str, hints: Iterable[Any]) -> None:
    """Raises `Mismatch` if a record in `sent` has lost a field in `arrived`, or has lost a class that `hints` allow."""
    if isinstance(arrived, dict) and isinstance(sent, collections.abc.Mapping):
        for name, each in arrived.items():
            check_arrival(sent.get(name), each, f"{place}.{name}", hints)
    elif isinstance(arrived, (list, tuple)) and isinstance(sent, (list, tuple)):
        for index, (one, other) in enumerate(zip(sent, arrived, strict=False)):
            check_arrival(one, other, f"{place}[{index}]", hints)
    elif _is_instance(arrived) and _is_instance(sent):
        # The classes may be two copies of one, if its module is also the main program.
        names = {kind.__name__ for kind in type(sent).__mro__}
        if type(arrived).__name__ not in names and any(kind.__name__ in names for kind in _alternatives(hints, set())):
            raise Mismatch(f"{place} is a {type(sent).__name__}, but would arrive as a {type(arrived).__name__}")
        for name, field in getattr(type(arrived), "model_fields", {}).items():
            if name in getattr(sent, "model_fields_set", ()) and name not in arrived.model_fields_set and not field.exclude:
                raise Mismatch(f"{place}.{name} would not arrive, because the model reads it under another name")
        for name, each in getattr(arrived, "__dict__", {}).items():
            check_arrival(getattr(sent, name, None), each, f"{place}.{name}", hints)


def _alternatives(hints: Iterable[Any], seen: set[type]) -> Iterator[type]:
    """Yields the record classes in the unions of `hints` and of their fields."""
    for hint in hints:
        arguments = typing.get_args(hint)
        if typing.get_origin(hint) is typing.Union:
            yield from (typing.get_origin(each) or each for each in arguments if is_record(each))
        yield from _alternatives(arguments, seen)
        if not arguments and is_record(hint) and hint not in seen:
            seen.add(hint)
            fields = getattr(hint, "model_fields", None)
            yield from _alternatives([each.annotation for each in fields.values()] if fields else _hints(hint).values(), seen)


def _is_instance(value: Any) -> bool:
    return hasattr(value, "__dataclass_fields__") or hasattr(value, "model_fields_set")


class Parameters:
    """The parameters of a function, as a payload.

    A payload is an object with one member per parameter. If the only parameter is a dataclass, a `TypedDict`, a `dict` or a
    pydantic model, the payload is this value itself.
    """

    def __init__(self, function: Callable[..., Any], *, is_strict: bool = False) -> None:
        """Raises `TypeError` if the function has a parameter that a payload cannot describe. `is_strict` is `strict` of `Codeq`."""
        self.is_strict = is_strict
        self._function = function
        # A hint may name a class that the module defines later.
        self._signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
        for name, parameter in self._signature.parameters.items():
            if parameter.kind in (parameter.VAR_POSITIONAL, parameter.POSITIONAL_ONLY):
                raise TypeError(f"the parameter {name!r} of {function.__qualname__} must be usable by its name")
        named = [each for each in self._signature.parameters.values() if each.kind is not each.VAR_KEYWORD]
        self._required = {each.name for each in named if each.default is each.empty}
        self._names = [each.name for each in named]
        self._positions = [each.name for each in named if each.kind is each.POSITIONAL_OR_KEYWORD]
        self._takes_all = len(named) < len(self._signature.parameters)
        self._once = Once()

    def warn(self, message: str, *details: object) -> None:
        """Logs a warning once. The first placeholder of `message` gets the name of the function."""
        self._once.warn(message, _name_of(self._function), *details)

    @functools.cached_property
    def _hints(self) -> dict[str, Any]:
        """The type hints. They are resolved at the first use, when all names of the module exist."""
        try:
            return typing.get_type_hints(self._function, include_extras=True)
        except NameError as error:
            raise TypeError(f"a type hint of {self._function.__qualname__} must exist at run time: {error}") from error

    @functools.cached_property
    def _whole(self) -> str | None:
        """The only parameter, if it receives the whole payload."""
        names = list(self._signature.parameters)
        return names[0] if len(names) == 1 and is_record(self._hints.get(names[0])) else None

    @functools.cached_property
    def _member_hints(self) -> dict[str, Any]:
        return {name: self._hints.get(name, Any) for name in self._names}

    @functools.cached_property
    def _record(self) -> RecordParameter | None:
        """The record that is the only parameter, or can have been before optional ones were added."""
        names = list(self._required) or self._names[:1]
        hint = self._hints.get(names[0]) if len(names) == 1 else None
        return RecordParameter(names[0], hint) if is_record(hint) else None

    def payload(self, /, *args: Any, **kwargs: Any) -> Any:
        """Returns the payload for a call. Raises `TypeError` if the function could not be called in this way."""
        # Binding is slow. It is needed only to find what is wrong with a call, for defaults, and for `**` parameters.
        given = dict(zip(self._positions, args, strict=False), **kwargs)
        members = {name: given[name] for name in self._names if name in given}
        if len(members) == len(args) + len(kwargs) and self._required <= members.keys():
            if not self._whole:
                return members
            if members:
                return members[self._whole]
        bound = self._signature.bind(*args, **kwargs)
        if self._whole:
            bound.apply_defaults()
            return bound.arguments[self._whole]
        members = {}
        for name, value in bound.arguments.items():
            if self._signature.parameters[name].kind is inspect.Parameter.VAR_KEYWORD:
                members.update(value)
            else:
                members[name] = value
        return members

    def arguments(self, payload: Any) -> dict[str, Any]:
        """Returns the arguments for a payload in either of the `forms`. Raises `Mismatch` if it does not fit."""
        if not isinstance(payload, dict):
            return self._read(payload)
        record = self._record
        arguments = self._read_either(record, payload) if record else self._read(payload)
        if payload and self._names and not arguments:
            self.warn("%s runs with its defaults, because it has no parameter for any member of a payload: %s", list(payload))
        return arguments

    def _read_either(self, record: RecordParameter, payload: dict[str, Any]) -> dict[str, Any]:
        if self._whole and record.is_wrapped(payload):
            return self._read_record(record, payload[record.name], f"payload.{record.name}")
        if not self._whole and not self._takes_all and record.is_bare(payload, self._names):
            return self._read_record(record, payload)
        may_be_wrapped = record.may_be_wrapped(payload)
        try:
            arguments = self._read_record(record, payload) if self._whole else self._read(payload)
        except Mismatch:
            # The names do not decide for a mapping, or for a field with the name of a parameter.
            with contextlib.suppress(Mismatch):
                if self._whole and may_be_wrapped and (record.fields is None or record.fields & payload.keys() == {record.name}):
                    return self._read_record(record, payload[record.name], is_guess=True)
                if not self._whole and record.name in self._required and record.may_be_bare(payload, self._names):
                    return self._read_record(record, payload, is_guess=True)
            raise
        if record.fields is None and may_be_wrapped and (self._whole or not payload.keys() <= arguments.keys()):
            self.warn(
                "%s takes %s for its parameter %r; that is wrong if the producer has another number of parameters",
                "the whole payload, not its member of that name," if self._whole else "a member, not the whole payload,",
                record.name,
            )
        return arguments

    def _read_record(
        self, record: RecordParameter, members: Any, place: str = "payload", *, is_guess: bool = False
    ) -> dict[str, Any]:
        """With `is_guess`, the payload has failed in its likely form, and defaults alone do not show that it has this one."""
        value = load(self._hints[record.name], members, place)
        if record.drops_all(members):
            reason = f"{place} has no field of the parameter {record.name!r}, only {_shown(list(members))}"
            if self.is_strict or is_guess:
                raise Mismatch(reason)
            self.warn("%s runs with the defaults of its record, because %s", reason)
        return {record.name: value}

    def _read(self, payload: Any) -> dict[str, Any]:
        """Returns the arguments for a payload in the form that `payload` writes."""
        if payload is None and not self._required:
            return {}  # A schedule without a payload has `null`.
        if self._whole:
            return {self._whole: load(self._hints[self._whole], payload, "payload")}
        if self._is_plain(payload):
            return dict(payload)
        found = load_members(self._member_hints, self._required, payload, "payload")
        return {**payload, **found} if self._takes_all else found

    def _is_plain(self, payload: Any) -> bool:
        """Whether a payload has only parameters whose values have exactly the hinted type, and one that JSON preserves."""
        if self._whole or type(payload) is not dict or not self._required <= payload.keys():
            return False
        hints = self._member_hints
        return all(type(value) is hints.get(name) and type(value) in (str, int, bool) for name, value in payload.items())

    def check(self, payload: Any) -> None:
        """Raises `Mismatch` unless a worker would get the arguments from which `payload` was made.

        With `is_strict`, raises `TypeError` for a secret that would arrive as asterisks.
        """
        if self._is_plain(payload):
            return
        arrived = self._read(json.loads(_STRICT_ENCODER.encode(payload).encode() if self.is_strict else dump(payload)))
        check_arrival(payload, arrived.get(self._whole) if self._whole else arrived, "payload", self._hints.values())

    @functools.cached_property
    def _result_hint(self) -> Any:
        return self._hints.get("return", Any)

    def result_text(self, value: object) -> bytes:
        """Returns the JSON text of a result. Warns once of an object that `result` would take for another value."""
        text = as_result(value)
        is_doubtful = value is not None and (text == b"{}" or text.startswith(b'{"value":'))
        if (
            is_doubtful
            and (_is_instance(value) or isinstance(value, collections.abc.Mapping))
            and self._is_wrapper(json.loads(text))
        ):
            self.warn(
                '%s has returned {} or {"value": v}, which result() reads as None or v; a return hint such as dict prevents that'
            )
        return text

    def result(self, value: Any) -> Any:
        """Converts the result of a task to the return type of the function."""
        hint = self._result_hint
        if hint is None or hint is type(None):
            return None
        return load(hint, value.get("value") if self._is_wrapper(value) else value, "result")

    def _is_wrapper(self, stored: Any) -> bool:
        """Whether a stored result stands for another value. The server keeps objects: `{"value": v}`, or `{}` for `None`."""
        hint = self._result_hint
        if is_record(hint) or not _may_wrap(stored):
            return False
        return _fits(hint, stored.get("value")) or not _fits(hint, stored)


class ItemParameters(Parameters):
    """The parameter of a function that takes a list of payloads and returns a list of results, or nothing."""

    def __init__(self, function: Callable[..., Any], *, is_strict: bool = False) -> None:
        """Raises `TypeError` unless the function has one parameter."""
        super().__init__(function, is_strict=is_strict)
        if len(self._signature.parameters) != 1:
            raise TypeError(f"{function.__qualname__} must have one parameter: the list of payloads")

    @functools.cached_property
    def _whole(self) -> str:
        return next(iter(self._signature.parameters))

    @functools.cached_property
    def _result_hint(self) -> Any:
        hint = self._hints.get("return", Any)
        return None if hint is type(None) else _item(hint)

    def payload(self, /, *args: Any, **kwargs: Any) -> Any:
        """Returns the payload for a call with one item."""
        return self._signature.bind(*args, **kwargs).arguments[self._whole]

    def _read(self, payload: Any) -> dict[str, Any]:
        """Returns the item for a payload, under the name of the parameter."""
        return {self._whole: load(_item(self._hints.get(self._whole)), payload, "payload")}


def load_returned(function: Callable[..., object], value: Any) -> Any:
    """Converts a JSON value to the return type of `function`. If that fails, warns and returns the JSON value."""
    while isinstance(function, functools.partial):
        function = function.func
    try:
        # A wrapper that is not a function, such as that of `functools.cache`, has no attribute `__annotations__`.
        if "return" not in annotationlib.get_annotations(function, format=annotationlib.Format.FORWARDREF):
            return value
        hint = typing.get_type_hints(function)["return"]
        if typing.get_origin(hint) in (collections.abc.Awaitable, collections.abc.Coroutine):
            hint = typing.get_args(hint)[-1]
        return load(hint, value)
    except Exception as error:  # Evaluating a hint can raise anything.
        _once.warn("the value of %s stays JSON, because its return hint does not apply: %s", _name_of(function), error)
        return value


def _name_of(function: Callable[..., object]) -> str:
    return getattr(function, "__qualname__", type(function).__qualname__)


def _item(hint: Any) -> Any:
    """Returns the hint for the items of a list, without the exceptions that stand for failures."""
    item = (*typing.get_args(hint), Any)[0]
    if typing.get_origin(item) is not typing.Union:
        return item
    kept = [each for each in typing.get_args(item) if not (type(each) is type and issubclass(each, BaseException))]
    return typing.Union[tuple(kept or [None])]  # noqa: UP007 - the number of members varies


def _fits(hint: Any, value: Any) -> bool:
    try:
        load(hint, value)
    except Mismatch:
        return False
    return True


def _may_wrap(stored: Any) -> bool:
    return isinstance(stored, dict) and stored.keys() <= {"value"}


def unwrapped(stored: Any) -> Any:
    """Undoes `as_result` without a type hint."""
    return stored.get("value") if _may_wrap(stored) else stored


def as_result(value: object) -> bytes:
    """Returns the JSON text of a result. The server keeps results as objects, so another value `v` becomes `{"value": v}`."""
    text = b"null" if value is None else dump(value)
    if text.startswith(b"{"):
        return text
    return b"{}" if text == b"null" else b'{"value":' + text + b"}"
