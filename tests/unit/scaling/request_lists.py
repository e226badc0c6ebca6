"""Finds every list and map that a request can contain, from the request types that the API handlers parse."""

import importlib
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from common import limits
from common.model import ConfigSpec, SecretSpec
from common.protocol import registry_api

REPO = Path(__file__).parents[3]
_READ_JSON_CALL = re.compile(r"\bread_(?:compressed_)?json\(\s*request,\s*([\w.]+)")
# Handlers that receive their request type as a variable, and the types with lists or maps that it can hold.
_VARIABLE_TYPES: dict[tuple[str, str], tuple[type, ...]] = {
    ("manager.api.secrets_configs", "self.spec"): (SecretSpec, ConfigSpec),
    ("manager.api.images.registry", "kind"): (
        registry_api.PutManifest,
        registry_api.StoredBlobsReport,
        registry_api.CheckBlobReplication,
        registry_api.CacheUseReport,
        registry_api.EvictCachedImages,
    ),
    ("worker.api.transport.uploads", "kind"): (),  # found at the calls of read_compressed_json
    ("worker.api.system", "Credentials"): (),  # imported inside the handler
}


class Step(NamedTuple):
    """Describes one level of a request: the struct field `key`, or an entry of the list or map called `name` if `key` is empty."""

    name: str
    key: str = ""
    is_map: bool = False


class RequestList(NamedTuple):
    """A list or map in a request. Its name is STRUCT.FIELD, with `[]` appended for each further level of nesting."""

    request: type
    path: tuple[Step, ...]
    limit_name: str

    @property
    def name(self) -> str:
        return self.path[-1].name

    @property
    def limit(self) -> int:
        return int(getattr(limits.current_limits(), self.limit_name))

    def __str__(self) -> str:
        return self.name


@cache
def request_types() -> list[type]:
    """Return the Structs that handlers pass to `read_json`, those of the manager first."""
    found: list[Any] = []
    for file in sorted(file for package in ("manager", "worker") for file in (REPO / package).rglob("*.py")):
        module = ".".join(file.relative_to(REPO).with_suffix("").parts)
        for argument in _READ_JSON_CALL.findall(file.read_text()):
            if (module, argument) in _VARIABLE_TYPES:
                found += _VARIABLE_TYPES[module, argument]
            else:
                found.append(eval(argument, vars(importlib.import_module(module))))
    return [kind for kind in dict.fromkeys(found) if isinstance(kind, type) and issubclass(kind, msgspec.Struct)]


@cache
def request_lists() -> list[RequestList]:
    """Return each list and map once for the manager and once for the worker, at the first place where it occurs."""
    found: dict[tuple[bool, str], RequestList] = {}
    for kind in request_types():
        for path, limit_name in _walk(inspect.type_info(kind), (), "", ""):
            found.setdefault((kind.__module__.startswith("worker"), path[-1].name), RequestList(kind, path, limit_name))
    return [*found.values()]


def _walk(info: Any, path: tuple[Step, ...], name: str, limit_name: str) -> Iterator[tuple[tuple[Step, ...], str]]:
    match info:
        case inspect.Metadata():
            yield from _walk(info.type, path, name, limit_name)
        case inspect.UnionType():
            for member in info.types:
                yield from _walk(member, path, name, limit_name)
        case inspect.StructType():
            for field in info.fields:
                name, limit_name = f"{info.cls.__name__}.{field.name}", limits.entry_limit_name(info.cls, field.name)
                yield from _walk(field.type, (*path, Step(name, field.encode_name)), name, limit_name)
        case inspect.CollectionType() | inspect.DictType():
            is_map = isinstance(info, inspect.DictType)
            path = (*path, Step(name, is_map=is_map))
            yield path, limit_name
            if name == "ContainerSpec.local_networks":
                return  # a cluster rejects it, so its entries are exercised in TaskSpec.networks
            yield from _walk(info.value_type if is_map else info.item_type, path, f"{name}[]", limit_name)
