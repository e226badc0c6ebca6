"""Finds the mounts in which a server keeps its files."""

from __future__ import annotations

import re

from common.model import ContainerSpec, ServiceSpec
from common.specs.bind_mounts import writable_host_paths
from common.specs.project_mounts import is_unpinned_project_file

_PATHS_WITHOUT_DATA = ("/etc/", "/usr/local/etc/", "/run/", "/var/run/", "/tmp/", "/docker-entrypoint-initdb.d/")
_DATA_DIRECTORY = re.compile(r"^/var/lib/|data(/|$)")


def find_data_directories(store: ServiceSpec) -> dict[str, str]:
    """Omit mounts such as /backups, if another one has a conventional path for data."""
    mounts = find_data_mounts(store)
    return {source: target for source, target in mounts.items() if _DATA_DIRECTORY.search(target)} or mounts


def find_data_mounts(spec: ServiceSpec) -> dict[str, str]:
    """Map each writable volume, with its subpath, and each writable host path to its path in the container."""
    targets = {path: target for target, path in writable_host_paths(spec.task_template).items()}
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not (mount.anonymous or mount.read_only or is_unpinned_project_file(mount)):
            subpath = mount.volume_options.subpath if mount.volume_options else ""
            targets[f"{mount.source}/{subpath}"] = mount.target
    return {source: target for source, target in targets.items() if not f"{target}/".startswith(_PATHS_WITHOUT_DATA)}
