"""Recognizes a payload of another version of a function by the names of its members.

A record that is the only parameter travels *bare*, as the whole payload. Beside other parameters it travels *wrapped*, under the
name of its parameter. So a second parameter changes the form, and during a deployment a worker meets both.
"""

import dataclasses
import typing
from collections.abc import Collection
from typing import Any


class RecordParameter:
    """The parameter of a function that can travel in both forms."""

    def __init__(self, name: str, hint: Any) -> None:
        """`hint` is a dataclass, a pydantic model, a `TypedDict` or a mapping."""
        kind = typing.get_origin(hint) or hint
        self.name = name
        self.fields = _fields(kind)
        """The members that the record reads, or `None` if it may read any."""
        self._has_defaults = bool(self.fields) and not issubclass(kind, dict)
        """Whether producers write all fields, and defaults replace missing ones. A `TypedDict` has neither property."""

    def may_be_wrapped(self, payload: dict[str, Any]) -> bool:
        """Whether the payload has an object under the name of the parameter."""
        return isinstance(payload.get(self.name), dict)

    def may_be_bare(self, payload: dict[str, Any], parameters: Collection[str]) -> bool:
        """Whether a payload that does not fit `parameters` can be the record, instead of having an invalid one."""
        if self.name not in payload:
            return True
        is_field = bool(payload.keys() - parameters) if self.fields is None else self.name in self.fields
        return is_field and not self.may_be_wrapped(payload)

    def is_wrapped(self, payload: dict[str, Any]) -> bool:
        """Whether that object has the fields of the record, rather than the payload itself."""
        if self.fields is None or not self.may_be_wrapped(payload):
            return False
        outer = self.fields & payload.keys()
        return not outer or (self._has_defaults and outer < self.fields & payload[self.name].keys())

    def is_bare(self, payload: dict[str, Any], parameters: Collection[str]) -> bool:
        """Whether the members of the payload belong to the record, rather than to `parameters`."""
        others = payload.keys() - parameters
        if not others or self.name in payload:
            return False
        return len(others) == len(payload) if self.fields is None else bool(others & self.fields)

    def drops_all(self, members: Any) -> bool:
        """Whether the record would consist of its defaults although it was given members."""
        return self._has_defaults and isinstance(members, dict) and bool(members) and members.keys().isdisjoint(self.fields or ())


def _fields(kind: Any) -> set[str] | None:
    if dataclasses.is_dataclass(kind):
        return {field.name for field in dataclasses.fields(kind)}
    if hasattr(kind, "__required_keys__"):
        return set(kind.__annotations__)
    if not hasattr(kind, "__pydantic_decorators__") or kind.__pydantic_root_model__ or kind.model_config.get("extra") == "allow":
        return None
    decorators = kind.__pydantic_decorators__
    if any(each.info.mode != "after" for each in (*decorators.model_validators.values(), *decorators.root_validators.values())):
        return None
    aliases = [each for field in kind.model_fields.values() for each in (field.validation_alias, field.serialization_alias) if each]
    return {*kind.model_fields, *aliases} if all(isinstance(each, str) for each in aliases) else None
