"""Describes what version 0.3.0 advertised and stored, from its recorded formats."""

from functools import cache
from typing import Any

import msgspec

from common.model.feature_gates import SUPPORTED_FEATURES
from tests.unit.formats.catalog import ROOTS
from tests.unit.formats.recording import read_recording

RELEASE = "bd34eae9"
VERSION = "0.3.0"
_ROOT_NAMES = {kind: name for name, kind in ROOTS.items()}


@cache
def list_features() -> list[str]:
    recorded = read_recording(RELEASE, "probes")["feature strings"]
    return [feature for feature in SUPPORTED_FEATURES if feature in recorded]


@cache
def _recorded_paths() -> dict[str, set[str]]:
    sections = read_recording(RELEASE, "structs")
    return {name: {line.partition(":")[0].rstrip("[]{}") for line in lines} for name, lines in sections.items()}


def without_newer_fields(value: Any, root: str = "", path: str = "") -> Any:
    """Return a stored object, or its part at `path`, with the default in each field that the release lacked."""
    if isinstance(value, list):
        return [without_newer_fields(item, root, f"{path}[]") for item in value]
    if isinstance(value, dict):
        return {key: without_newer_fields(item, root, f"{path}{{}}") for key, item in value.items()}
    if not isinstance(value, msgspec.Struct) or value.__struct_config__.array_like:
        return value

    if _ROOT_NAMES.get(type(value)) in _recorded_paths():
        root = _ROOT_NAMES[type(value)]
        path = ""
    fields = {}
    for name, key in zip(value.__struct_fields__, value.__struct_encode_fields__, strict=True):
        if f"{path}.{key}" in _recorded_paths()[root]:
            fields[name] = without_newer_fields(getattr(value, name), root, f"{path}.{key}")
    return type(value)(**fields)
