"""Merges compose files according to the "Merge" chapter of the compose specification.

Maps are merged and lists are concatenated. Values that can be a map or a list are first converted to one form. Some lists act as
maps keyed by name, target or published port, so a later entry replaces an earlier one with the same key.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from functools import partial
from posixpath import join
from typing import Any

from common.compose.errors import ComposeError
from common.compose.override import YamlOverrideTag
from common.compose.ports import translate_ports
from common.compose.values import as_extra_hosts, as_key_value_map, as_str, as_str_list

Path = tuple[str, ...]
_REPLACED_KEYS = {"command", "entrypoint", "healthcheck.test", "ulimits.*"}


def merge_compose_maps(base: Mapping[str, Any], override: Mapping[str, Any], path: Path = ()) -> dict[str, Any]:
    """Merge `override` into `base`, both located at `path`.

    Null keeps the existing value, except under `environment`, where it means that the variable comes from the shell.
    """
    result = dict(base)
    for key, value in override.items():
        if isinstance(value, YamlOverrideTag):
            result.pop(key, None)
            result |= _strip_overrides({key: value})
        elif value is not None or key not in result or path[2:] == ("environment",):
            result[key] = _merge_value(result.get(key), value, (*path, key))
    return result


def deduplicate_service_lists(service: Mapping[str, Any], where: str) -> dict[str, Any]:
    """Remove duplicate ports, and keep only the last entry for each target in the container. Raises ComposeError."""
    result = dict(service)
    for key, identity in _DEDUP_IDENTITIES.items():
        if isinstance(items := service.get(key), list):
            result[key] = [*{frozenset(identity(item)): item for item in items}.values()]
    return result


def _strip_overrides(value: Any) -> Any:
    """Unwrap `!override` values and drop `!reset` ones, recursively."""
    if isinstance(value, YamlOverrideTag):
        return _strip_overrides(value.value)
    if isinstance(value, dict):
        removed = [key for key, item in value.items() if isinstance(item, YamlOverrideTag) and item.value is None]
        return {key: _strip_overrides(item) for key, item in value.items() if key not in removed}
    return [_strip_overrides(item) for item in value] if isinstance(value, list) else value


def _merge_value(old: Any, new: Any, path: Path) -> Any:
    rule = _rule_key(path)
    if old is None or rule in _REPLACED_KEYS:
        return _strip_overrides(new)
    if normalize := _NORMALIZERS.get(rule):
        old, new = normalize(old, ".".join(path)), normalize(new, ".".join(path))
    if isinstance(old, dict) and isinstance(new, dict):
        return (
            _strip_overrides(new)
            if rule == "logging" and _has_different_driver(old, new)
            else merge_compose_maps(old, new, path)
        )
    if isinstance(old, list) and isinstance(new, list):
        return _merge_lists(old, _strip_overrides(new), _MERGE_IDENTITIES.get(rule))
    return _strip_overrides(new)


def _rule_key(path: Path) -> str:
    """Return the key that selects the merge rule: the path within a service, such as `deploy.labels`, or else the last segment."""
    inside = path[2:] if path[0] in ("services", "jobs") else path[-1:]
    return f"{inside[0]}.*" if inside[:1] == ("ulimits",) and len(inside) == 2 else ".".join(inside)


def _has_different_driver(old: dict[str, Any], new: dict[str, Any]) -> bool:
    return bool(old.get("driver") and new.get("driver") and old["driver"] != new["driver"])


def _merge_lists(old: list[Any], new: list[Any], identity: Callable[[Any], set[Hashable]] | None) -> list[Any]:
    if identity is None:
        return old + [item for item in new if item not in old]
    replaced = {name for item in new for name in identity(item)}
    return [item for item in old if replaced.isdisjoint(identity(item))] + new


def _normalize_pairs(value: Any, where: str) -> Any:
    return value if isinstance(value, dict) else as_key_value_map(value, where)


def _normalize_build(value: Any, where: str) -> Any:
    return value if isinstance(value, dict) else {"context": as_str(value, where)}


def _normalize_networks(value: Any, where: str) -> Any:
    return value if isinstance(value, dict) else dict.fromkeys(as_str_list(value, where))


def _normalize_depends_on(value: Any, where: str) -> Any:
    return (
        value
        if isinstance(value, dict)
        else {name: {"condition": "service_started"} for name in as_str_list(value, where)}
    )


def _normalize_hosts(value: Any, where: str) -> list[str]:
    return as_extra_hosts(_strip_overrides(value), where)


def _port_identity(value: Any) -> set[Hashable]:
    """Identify a port entry by its published port, or by its target if the published port is assigned dynamically."""
    try:
        ports = translate_ports(value, "")
    except ComposeError:
        return {str(value)}
    return {(port["Protocol"], port.get("PublishedPort") or f"to {port['TargetPort']}") for port in ports}


def _target_identity(value: Any) -> set[Hashable]:
    """Identify a volume or device by its target: the second part of the short syntax, or the only part."""
    if isinstance(value, dict):
        return {str(value.get("target")).rstrip("/")}
    parts = str(value).split(":")
    return {(parts[1] if len(parts) > 1 else parts[0]).rstrip("/")}


def _file_identity(value: Any, directory: str) -> set[Hashable]:
    """Identify a secret or config by its target path, which defaults to a file in `directory`."""
    entry = value if isinstance(value, dict) else {"source": value}
    return {join(directory, str(entry.get("target") or entry.get("source")))}


def _tmpfs_identity(value: Any) -> set[Hashable]:
    return {str(value).partition(":")[0].rstrip("/")}


def _exact_port_identity(value: Any) -> set[Hashable]:
    try:
        return {tuple(sorted(port.items())) for port in translate_ports(value, "")}
    except ComposeError:
        return {str(value)}


def _host_identity(value: Any) -> set[Hashable]:
    return {str(value).replace("=", ":", 1).partition(":")[0]}


_NORMALIZERS: dict[str, Callable[[Any, str], Any]] = {
    **dict.fromkeys(("environment", "labels", "deploy.labels", "sysctls", "annotations"), _normalize_pairs),
    **dict.fromkeys(("dns", "dns_search", "dns_opt", "tmpfs", "label_file"), as_str_list),
    "env_file": lambda value, _: value if isinstance(value, list) else [value],
    **dict.fromkeys(("build.args", "build.labels", "build.additional_contexts", "build.ssh"), _normalize_pairs),
    "build": _normalize_build,
    "networks": _normalize_networks,
    "depends_on": _normalize_depends_on,
    "extra_hosts": _normalize_hosts,
}
_MERGE_IDENTITIES: dict[str, Callable[[Any], set[Hashable]]] = {
    "ports": _port_identity,
    "volumes": _target_identity,
    "devices": _target_identity,
    "tmpfs": _tmpfs_identity,
    "secrets": partial(_file_identity, directory="/run/secrets"),
    "configs": partial(_file_identity, directory="/"),
    "extra_hosts": _host_identity,
}
_DEDUP_IDENTITIES = {
    **{key: _MERGE_IDENTITIES[key] for key in ("volumes", "devices", "tmpfs", "secrets", "configs")},
    "ports": _exact_port_identity,
}
