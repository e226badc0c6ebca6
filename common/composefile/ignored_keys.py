"""Finds `x-` keys that are meant for Shoal but have no effect.

The Compose specification allows any key that starts with `x-`, so a misplaced or misspelled one cannot be an error.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from common.compose.names import EXTENSION_KEY, SECTIONS
from common.notation.renamed import SERVICE_KEYS, UPDATE_KEYS, VOLUME_KEYS
from common.text.suggest import is_near_miss

# Maps a path to the `x-` keys that Shoal reads there. `*` stands for the name of an object.
_SUPPORTED_KEYS = {
    "services.*": (EXTENSION_KEY,),
    "jobs.*": (EXTENSION_KEY,),
    "volumes.*": (EXTENSION_KEY,),
    "services.*.deploy": ("x-autoscale",),
    "services.*.deploy.update_config": ("x-canary", "x-promote_after"),
}
# Users choose the keys of these maps.
_FREE_FORM_MAPS = {
    *("additional_contexts", "annotations", "args", "aux_addresses", "driver_opts", "environment", "extra_hosts"),
    *("headers", "labels", "options", "request_headers", "sysctls"),
}


class IgnoredKey(NamedTuple):
    path: str
    reason: str


def find_ignored_keys(content: Mapping[str, Any]) -> Iterator[IgnoredKey]:
    """Yield the ignored keys of merged compose files."""
    sections = (*SECTIONS, "jobs")
    outer = {"": content, **{f"{section}.": content.get(section) or {} for section in sections}}
    objects = {
        (section, name): entry
        for section in sections
        for name, entry in outer[f"{section}."].items()
        if isinstance(entry, dict) and not name.startswith("x-")
    }
    for prefix, entries in outer.items():
        for key in filter(_resembles_extension_key, entries):
            if not _is_reused(entries[key], [entry.get(EXTENSION_KEY) for entry in objects.values()]):
                yield from _explain_outer_key(f"{prefix}{key}", entries[key])
    mounted = {source for entry in objects.values() for source in _sources(entry)}
    for (section, name), entry in objects.items():
        yield from _scan(entry, f"{section}.{name}", f"{section}.*")
        if section == "volumes" and entry.get(EXTENSION_KEY) and name not in mounted:
            yield IgnoredKey(f"volumes.{name}.{EXTENSION_KEY}", "no service mounts this volume")


def _explain_outer_key(path: str, value: Any) -> Iterator[IgnoredKey]:
    """Explain a key like x-shoal that is outside any service or volume. Only `paths` of the top-level one has an effect."""
    if not isinstance(value, dict) or "paths" not in value:
        yield IgnoredKey(path, _placement_hint(EXTENSION_KEY))
    elif path != EXTENSION_KEY:
        yield IgnoredKey(path, f"paths belongs under the top-level {EXTENSION_KEY}")
    else:
        for key in sorted(value.keys() - {"paths"}):
            yield IgnoredKey(f"{path}.{key}", f"the top-level {EXTENSION_KEY} supports only paths")


def _resembles_extension_key(key: str) -> bool:
    return key.startswith("x-") and is_near_miss(key[2:], EXTENSION_KEY[2:])


def _is_reused(value: Any, extensions: list[Any]) -> bool:
    """Return whether `value` appears to be a YAML anchor that one of `extensions` references or merges."""
    return isinstance(value, dict) and any(isinstance(item, dict) and value.keys() & item.keys() for item in extensions)


def _sources(service: Mapping[str, Any]) -> Iterator[str]:
    mounts = service.get("volumes")
    for mount in mounts if isinstance(mounts, list) else ():
        yield str(mount.get("source")) if isinstance(mount, dict) else str(mount).partition(":")[0]


def _scan(value: Any, path: str, pattern: str) -> Iterator[IgnoredKey]:
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _scan(item, f"{path}[{index}]", f"{pattern}.[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            if key.startswith("x-") and key not in _SUPPORTED_KEYS.get(pattern, ()):
                if reason := _explain(key, pattern):
                    yield IgnoredKey(f"{path}.{key}", reason)
            elif key not in _FREE_FORM_MAPS:
                yield from _scan(item, f"{path}.{key}", f"{pattern}.{key}")


def _explain(key: str, pattern: str) -> str:
    """Return how to correct an unsupported `x-` key, or "" if it does not appear to be meant for Shoal."""
    name = key.removeprefix("x-")
    if f".{EXTENSION_KEY}" in pattern:
        return f"keys under {EXTENSION_KEY} have no x- prefix"
    for candidate in _SUPPORTED_KEYS.get(pattern, ()):
        if is_near_miss(name, candidate.removeprefix("x-")):
            return f"did you mean {candidate!r}?"
    if hint := _placement_hint(EXTENSION_KEY if _resembles_extension_key(key) else UPDATE_KEYS.current_name(key)):
        return hint
    option = name.removeprefix("shoal-").removeprefix("shoal.").replace("-", "_")
    option = SERVICE_KEYS.current_name(VOLUME_KEYS.current_name(option))
    return f"use {option} under {parent}" if (parent := _find_option_parent(option)) else ""


def _find_option_parent(option: str) -> str:
    """Return the path of the map that holds an option without an `x-` form, or ""."""
    from common.compose import extensions, volume_options  # these import the model, which would slow down every command

    if option in volume_options.KEYS:
        return "volumes.NAME.x-shoal"
    return "services.NAME.x-shoal" if option in extensions.SERVICE_EXTENSION_KEYS else ""


def _placement_hint(key: str) -> str:
    """Return where `key` is supported, or "" if it is supported nowhere."""
    patterns = (pattern for pattern, keys in _SUPPORTED_KEYS.items() if key in keys and pattern != "jobs.*")
    parents = " or ".join(pattern.replace("*", "NAME") for pattern in patterns)
    return parents and f"{key} belongs directly under {parents}"
