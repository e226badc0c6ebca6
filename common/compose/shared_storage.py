"""Determines from a service's spec whether it writes to storage that nodes share, and whether two tasks may do so together."""

from __future__ import annotations

from collections.abc import Sequence

from common.compose.rollout_config import declared_config
from common.compose.runtime_policy import runtime_policy
from common.model import ServiceSpec, TaskSpec
from common.model.service_policy import START_FIRST
from common.specs.bind_mounts import is_within, writable_host_paths
from common.specs.volume_placement import find_network_storage, is_global


def list_written_storage(template: TaskSpec, shared_paths: Sequence[str]) -> list[str]:
    """Return the shared paths and the network volumes to which the template's tasks write."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    paths = (path for path in writable_host_paths(template).values() if is_within(path, shared_paths))
    volumes = (find_network_storage(mount) for mount in mounts if not mount.read_only)
    return [*paths, *filter(None, volumes)]


def forbids_second_writer(spec: ServiceSpec) -> bool:
    """Return whether this is a `shoal up` service with at most one replica and without `order: start-first`."""
    mode = spec.mode
    if not runtime_policy(spec.labels).retains_data or is_global(mode) or mode.replicated_job is not None:
        return False
    if declared_config(spec, spec.update_config).order == START_FIRST:
        return False
    if spec.autoscale:
        return spec.autoscale.max in (0, 1)
    return mode.replicated is None or mode.replicated.replicas in (None, 0, 1)
