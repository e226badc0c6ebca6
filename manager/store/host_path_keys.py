"""Builds the keys of the "host_path" indices, which find the objects whose paths equal, contain or lie below a given path."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.runtime_policy import runtime_policy
from common.model import Service
from common.specs.bind_mounts import mounted_host_paths, parent_directories, reported_host_paths


def host_path_keys(paths: Iterable[str]) -> Iterable[str]:
    """Return the keys under which an object with these paths is indexed. A templated path differs for each task, and is skipped."""
    keys: list[str] = []
    for path in paths:
        if "{{" not in path:
            keys.append(f"at:{path}")
            keys += [f"below:{parent}" for parent in parent_directories(path)]
    return dict.fromkeys(keys)


def overlap_keys(path: str) -> list[str]:
    """Return the keys to look up for the objects whose paths overlap `path`."""
    if "{{" in path:
        return []
    return [f"at:{path}", f"below:{path}", *(f"at:{parent}" for parent in parent_directories(path))]


def service_host_path_keys(service: Service) -> Iterable[str]:
    if not runtime_policy(service.spec.labels).retains_data:
        return ()
    return host_path_keys(mounted_host_paths(service.spec.task_template))


def service_read_only_path_keys(service: Service) -> list[str]:
    if not runtime_policy(service.spec.labels).retains_data:
        return []
    return reported_host_paths(service.spec.task_template)
