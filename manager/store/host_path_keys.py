"""Builds the keys of the "host_path" indices, which find the objects whose paths equal, contain or lie below a given path."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.runtime_policy import runtime_policy
from common.model import Service, ServiceSpec, TaskSpec
from common.specs.bind_mounts import mounted_host_paths, parent_directories, reported_host_paths
from common.specs.host_items import HostItem, list_host_items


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


def declared_host_items(spec: ServiceSpec, template: TaskSpec) -> list[HostItem]:
    """Return the items that decide where a task starts. Only the services of `shoal up` have any, unless they are global."""
    mode = spec.mode
    if mode.global_ or mode.global_job or not runtime_policy(spec.labels).is_deployed_with_project:
        return []

    replicas = mode.replicated.replicas if mode.replicated else None
    if mode.replicated_job:
        replicas = mode.replicated_job.max_concurrent
    return list_host_items(template, has_one_replica=replicas in (None, 1))


def service_host_item_keys(service: Service) -> Iterable[str]:
    """Return everything that the nodes report for the service."""
    items = declared_host_items(service.spec, service.spec.task_template)
    return dict.fromkeys((*service_read_only_path_keys(service), *(item.key for item in items)))
