"""Describes the serialized structure of a type as lines of text that contain no Python names.

    .Spec.Name: str = ""    a key and its type; the default is included if the encoder omits it
    .Spec: <service spec>   a reference to another root
    (type=Hello).sequence   a key of the tagged struct "Hello"
    .ID is required         a field without a default
    [2]: int                a position in an array-like struct or a tuple
    [2] is named index      the name of that position, used only to detect that it has moved

A union or an enum has one line for each alternative. `[]` stands for the items of a list and `{}` for the values of a map.
"""

import enum
import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from msgspec import inspect

_POSITION_NAME = re.compile(r"(.*)\[\d+\] is named (\S+)")
_REQUIRED = " is required"
_Record = inspect.StructType | inspect.NamedTupleType | inspect.DataclassType | inspect.TypedDictType


class StructureDescriber:
    """Describes `roots`, and collects every class that they reach in `classes`."""

    def __init__(self, roots: Mapping[str, Any]) -> None:
        self.classes: set[type] = set()
        self._root_names = {root: name for name, root in roots.items()}
        self.formats = {
            name: sorted(set(self._describe(info, "", ())))
            for name, info in zip(roots, inspect.multi_type_info(roots.values()), strict=True)
        }

    def _describe(self, info: inspect.Type, path: str, parents: tuple[type, ...], default: str = "") -> Iterator[str]:
        if isinstance(info, inspect.Metadata):
            yield from self._describe(info.type, path, parents, default)
        elif isinstance(info, inspect.UnionType):
            for alternative in info.types:
                yield from self._describe(alternative, path, parents, default)
        elif isinstance(info, _Record):
            yield from self._describe_record(info, path, parents)
        elif isinstance(info, inspect.EnumType):
            yield from (f"{path}: {json.dumps(member.value)}{default}" for member in info.cls)
        elif isinstance(info, inspect.LiteralType):
            yield from (f"{path}: {json.dumps(value)}{default}" for value in info.values)
        elif isinstance(info, inspect.CollectionType):
            yield from self._describe(info.item_type, f"{path}[]", parents)
        elif isinstance(info, inspect.TupleType):
            for position, item in enumerate(info.item_types):
                yield from self._describe(item, f"{path}[{position}]", parents)
        elif isinstance(info, inspect.DictType):
            if not isinstance(info.key_type, inspect.StrType):
                yield from self._describe(info.key_type, f"{path}{{key}}", parents)
            yield from self._describe(info.value_type, f"{path}{{}}", parents)
        else:
            yield f"{path}: {type(info).__name__.removesuffix('Type').lower()}{default}"

    def _describe_record(self, info: _Record, path: str, parents: tuple[type, ...]) -> Iterator[str]:
        self.classes.add(info.cls)
        if path and info.cls in self._root_names:
            yield f"{path}: <{self._root_names[info.cls]}>"
            return
        if info.cls in parents:
            yield f"{path}: recursive"
            return
        is_struct = isinstance(info, inspect.StructType)
        is_array = info.array_like if is_struct else isinstance(info, inspect.NamedTupleType)
        omits_defaults = is_struct and info.cls.__struct_config__.omit_defaults
        if is_struct and info.tag is not None:
            path += f"({info.tag})" if is_array else f"({info.tag_field}={info.tag})"
        yield f"{path}: {'array' if is_array else 'object'}"
        for position, field in enumerate(info.fields):
            field_path = f"{path}[{position}]" if is_array else f"{path}.{field.encode_name}"
            if is_array:
                yield f"{field_path} is named {field.encode_name}"
            if field.required:
                yield field_path + _REQUIRED
            default = _format_default(field.default) if omits_defaults else ""
            yield from self._describe(field.type, field_path, (*parents, info.cls), default)


def _format_default(default: object) -> str:
    value = default.value if isinstance(default, enum.Enum) else default
    return f" = {json.dumps(value)}" if isinstance(value, str | int | float) else ""


def find_breaking_changes(
    recorded: Collection[str], current: Collection[str], *, external: bool = False
) -> Iterator[str]:
    """Yields each difference that stops two releases from reading each other's data."""
    recorded, current = set(recorded), set(current)
    position_names = {match.groups() for line in current if (match := _POSITION_NAME.fullmatch(line))}
    for line in sorted(recorded - current):
        if match := _POSITION_NAME.fullmatch(line):
            if match.groups() in position_names:
                yield f"moved: {line}"
        elif not line.endswith(_REQUIRED):
            yield f"missing: {'(root)' if line.startswith(':') else ''}{line}"
    for line in sorted(current - recorded):
        if line.endswith(_REQUIRED) and not external:
            parent = re.sub(r"(\[\d+\]|\.[^.\[]+)$", "", line.removesuffix(_REQUIRED))
            if {f"{parent}: object", f"{parent}: array"} & recorded:
                yield f"needs a default: {line}"
