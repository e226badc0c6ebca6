"""Resolves the host directories that services mount, either directly or as the device of a volume."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from common.compose.keys import require_compose_map
from common.compose.mount_syntax import bound_device, expand_short_mount_syntax
from common.compose.values import as_labels, as_list, as_str
from common.composefile.load import MergedComposeFiles
from common.specs.bind_mounts import can_hold_data

Entry = dict[str, Any]


def resolve_mounts(name: str, compose: MergedComposeFiles) -> list[Entry]:
    """Return a service's `volumes` in long syntax with absolute paths. Raises ComposeError."""
    where = f"services.{name}.volumes"
    return [_resolve_mount(value, compose, f"{where}[{n}]") for n, value in enumerate(_mount_entries(name, compose))]


def resolve_volumes(compose: MergedComposeFiles) -> dict[str, Entry]:
    """Return the top-level volumes. As in Docker Compose, the path of a bind-mounted device is made absolute."""
    return {
        name: {**entry, "driver_opts": {**options, "device": compose.resolve_path(options["device"])}}
        if (options := _relative_bind_options(name, compose))
        else entry
        for name, entry in compose["volumes"].items()
    }


def first_relative_bind_source(name: str, compose: MergedComposeFiles) -> str:
    """Return the first directory that the service mounts by a relative or `~` path, or an empty string."""
    return next((source for source in _host_directories(name, compose) if source and not source.startswith("/")), "")


def may_have_files_elsewhere(name: str, compose: MergedComposeFiles) -> bool:
    """Return whether the service mounts an absolute host path, and none of its mounts has files on this machine.

    A global service is exempt, because it has separate files on each node.
    """
    deploy = require_compose_map(compose["services"][name].get("deploy"), f"services.{name}.deploy")
    if not compose.compose_mode or deploy.get("mode") in ("global", "global-job"):
        return False

    sources = [*filter(None, _host_directories(name, compose))]
    relative = [compose.resolve_path(source) for source in sources if not source.startswith("/")]
    absolute = [compose.resolve_mount_source(source) for source in sources if source.startswith("/")]
    data_paths = [*filter(can_hold_data, absolute)]
    if not data_paths or not all(map(can_hold_data, relative)):
        return False
    return not any(map(_has_files, (*relative, *data_paths)))


def _has_files(path: str) -> bool:
    try:
        with os.scandir(path) as entries:
            return any(entries)
    except FileNotFoundError:
        return False
    except OSError:  # it is a file, or is unreadable
        return True


def project_bind_sources(name: str, compose: MergedComposeFiles) -> list[str]:
    """Return the paths that the service mounts from the client's machine: relative ones, and absolute ones inside the project."""
    inside = f"{compose.directory}/"
    sources = filter(None, _host_directories(name, compose))
    return [source for source in sources if not source.startswith("/") or f"{source}/".startswith(inside)]


def _mount_entries(name: str, compose: MergedComposeFiles) -> list[Any]:
    return as_list(compose["services"][name].get("volumes"), f"services.{name}.volumes")


def _host_directories(name: str, compose: MergedComposeFiles) -> Iterator[str]:
    where = f"services.{name}.volumes"
    for mount in (expand_short_mount_syntax(value, where) for value in _mount_entries(name, compose)):
        source = as_str(mount.get("source"), where)
        yield source if mount.get("type") == "bind" else _relative_bind_options(source, compose).get("device", "")


def _relative_bind_options(name: str, compose: MergedComposeFiles) -> dict[str, str]:
    """Return the driver options of a volume that bind-mounts a relative directory, or {} for any other volume."""
    entry = compose["volumes"].get(name, {})
    device = bound_device(entry, f"volumes.{name}") if compose.compose_mode else ""
    if not device or device.startswith(("/", ":")):
        return {}
    return as_labels(entry["driver_opts"], f"volumes.{name}.driver_opts")


def _resolve_mount(value: Any, compose: MergedComposeFiles, where: str) -> Entry:
    mount = expand_short_mount_syntax(value, where)
    if mount.get("type") != "bind" or not mount.get("source"):
        return mount
    source = compose.resolve_mount_source(as_str(mount["source"], f"{where}.source"))
    if compose.compose_mode and not source.endswith(".sock"):  # never create a directory for a missing socket
        bind = require_compose_map(mount.get("bind"), f"{where}.bind")
        mount = {**mount, "bind": {"create_host_path": True, **bind}}
    return {**mount, "source": source}
