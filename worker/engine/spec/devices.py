"""Builds the device nodes for a container's /dev and its device cgroup rules."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common.errors import InvalidArgument
from common.model.container import DeviceMapping, HostConfig

_DEFAULT_DEVICES = (  # null, zero, full, random, urandom, tty, console, ptmx, pts/*
    ("c", 1, 3), ("c", 1, 5), ("c", 1, 7), ("c", 1, 8), ("c", 1, 9), ("c", 5, 0), ("c", 5, 1), ("c", 5, 2), ("c", 136, None),
)  # fmt: skip
_RULE_PATTERN = re.compile(r"([acb]) (\d+|\*):(\d+|\*) ([rwm]{1,3})")
# entries of the host's /dev that a privileged container does not inherit
_SKIPPED_DEV_DIRS = (
    "pts",
    "shm",
    "fd",
    "mqueue",
    ".lxc",
    ".lxd-mounts",
    ".udev",
)


def check_devices(host: HostConfig) -> None:
    for rule in host.device_cgroup_rules:
        if not _RULE_PATTERN.fullmatch(rule):
            raise InvalidArgument(f"invalid device cgroup rule format: '{rule}'")
    for device in host.devices:
        if not device.path_on_host.startswith("/"):
            raise InvalidArgument(f"invalid device: {device.path_on_host!r} is not an absolute path")
        permissions = device.cgroup_permissions
        if not permissions or set(permissions) - set("rwm") or len(set(permissions)) != len(permissions):
            raise InvalidArgument(f"invalid device mode: {device.cgroup_permissions}")
        if device.path_in_container and not device.path_in_container.startswith("/"):
            raise InvalidArgument(f"invalid device: {device.path_in_container!r} is not an absolute path")


def oci_devices(host: HostConfig) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return (linux.devices, linux.resources.devices). Raises InvalidArgument if an unprivileged container's device is missing."""
    if host.privileged:
        return _privileged_device_nodes(host), [{"allow": True, "access": "rwm"}]
    nodes, rules = [], _default_rules()
    for mapping in host.devices:
        for path, target in _expand_mapping(mapping):
            node = oci_device_node(path, target)
            nodes.append(node)
            rules.append(device_cgroup_rule(node["type"], node["major"], node["minor"], mapping.cgroup_permissions))
    return nodes, rules + [_parse_rule(text) for text in host.device_cgroup_rules]


def missing_device_warnings(host: HostConfig) -> list[str]:
    """Describe the mappings that a privileged container starts without."""
    if not host.privileged:
        return []
    return [
        f"{mapping.path_on_host} is not a device on this host, so the container starts without {mapping.path_in_container}"
        for mapping in _renaming_mappings(host)
        if not any(_is_device(path) for path, _ in _expand_mapping(mapping))
    ]


def _privileged_device_nodes(host: HostConfig) -> list[dict[str, Any]]:
    """Return all of the host's devices, and the mapped ones. A mapping replaces the host's device of the same name."""
    sources = {path: path for path in _host_devices()}
    for mapping in _renaming_mappings(host):
        for path, target in _expand_mapping(mapping):
            if _is_device(path):
                sources[os.path.normpath(target)] = path
    return [oci_device_node(path, target) for target, path in sources.items()]


def _renaming_mappings(host: HostConfig) -> list[DeviceMapping]:
    """As in Docker, a privileged container ignores a mapping whose two paths are the same."""
    return [mapping for mapping in host.devices if mapping.path_in_container not in ("", mapping.path_on_host)]


def _default_rules() -> list[dict[str, Any]]:
    rules: list[dict[str, Any]] = [{"allow": False, "access": "rwm"}]
    rules += [{"allow": True, "type": kind, "access": "m"} for kind in ("c", "b")]
    return rules + [device_cgroup_rule(kind, major, minor, "rwm") for kind, major, minor in _DEFAULT_DEVICES]


def device_cgroup_rule(kind: str, major: int | None, minor: int | None, access: str) -> dict[str, Any]:
    rule = {"allow": True, "type": kind, "major": major, "minor": minor, "access": access}
    return {name: value for name, value in rule.items() if value is not None}


def _parse_rule(text: str) -> dict[str, Any]:
    match = _RULE_PATTERN.fullmatch(text)
    assert match is not None  # already validated by check_devices()
    kind, major, minor, access = match.groups()
    return device_cgroup_rule(kind, None if major == "*" else int(major), None if minor == "*" else int(minor), access)


def _expand_mapping(mapping: DeviceMapping) -> Iterator[tuple[str, str]]:
    """Yield (host path, container path) for a device, or for every device in a directory."""
    target = mapping.path_in_container or mapping.path_on_host
    path = os.path.realpath(mapping.path_on_host)
    if not os.path.isdir(path):
        yield path, target
        return
    for directory, _, names in os.walk(path):
        for name in sorted(names):
            full = os.path.join(directory, name)
            if _is_device(full):
                yield full, target + full.removeprefix(path)


def _host_devices() -> Iterator[str]:
    for directory, subdirs, names in os.walk("/dev"):
        if directory == "/dev":
            subdirs[:] = [name for name in subdirs if name not in _SKIPPED_DEV_DIRS]
        for name in names:
            path = os.path.join(directory, name)
            if path != "/dev/console" and not os.path.islink(path) and _is_device(path):
                yield path


def _is_device(path: str) -> bool:
    try:
        mode = os.stat(path).st_mode
    except OSError:
        return False
    return stat.S_ISCHR(mode) or stat.S_ISBLK(mode)


def oci_device_node(path: str, target: str) -> dict[str, Any]:
    """Return the OCI description of a host device. Raises InvalidArgument if `path` is not a device."""
    try:
        status = os.stat(path)
    except OSError:
        raise InvalidArgument(
            f'error gathering device information while adding custom device "{path}": no such file or directory',
            ("device", path),
        ) from None
    if not _is_device(path):
        raise InvalidArgument(
            f'error gathering device information while adding custom device "{path}": not a device node',
            ("device", path),
        )
    return {
        "path": str(Path(target)),
        "type": "b" if stat.S_ISBLK(status.st_mode) else "c",
        "major": os.major(status.st_rdev),
        "minor": os.minor(status.st_rdev),
        "fileMode": stat.S_IMODE(status.st_mode),
        "uid": status.st_uid,
        "gid": status.st_gid,
    }
