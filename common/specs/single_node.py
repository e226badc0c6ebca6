"""Finds the settings of a service that only a development node accepts, because they refer to objects of a single node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:  # the client imports this module, and the model would slow down every command
    from common.model import ServiceSpec

SERVICE_PREFIX = "service:"
CONTAINER_PREFIX = "container:"
# The fields of a ContainerSpec or HostConfig that can name the owner of a namespace, by compose key.
NAMESPACE_FIELDS = {"network_mode": "network_mode", "ipc": "ipc_mode", "pid": "pid_mode"}


class SingleNodeSetting(NamedTuple):
    """Holds a compose key with one of its values, and what to use instead on other nodes."""

    key: str
    value: str
    alternative: str


def is_shared_mode(mode: str) -> bool:
    return mode.startswith((SERVICE_PREFIX, CONTAINER_PREFIX))


def referenced_service(mode: str) -> str:
    """Return NAME for `service:NAME`, and "" for any other mode."""
    return mode.removeprefix(SERVICE_PREFIX) if mode.startswith(SERVICE_PREFIX) else ""


def split_volume_source(entry: str) -> tuple[str, str]:
    """Split an entry of `volumes_from` into `service:NAME` or `container:NAME`, and its access mode or ""."""
    kind, _, rest = entry.partition(":")
    name, _, access = rest.partition(":")
    return f"{kind}:{name}", access


def is_valid_volume_source(entry: str) -> bool:
    source, access = split_volume_source(entry)
    return is_shared_mode(source) and not source.endswith(":") and access in ("", "ro", "rw")


def list_single_node_settings(spec: ServiceSpec) -> Iterator[SingleNodeSetting]:
    container = spec.task_template.container_spec
    if container is None:
        return
    for network in container.local_networks:
        yield SingleNodeSetting("networks", network.target, "create the network with the overlay driver")
    for key, field in NAMESPACE_FIELDS.items():
        mode = getattr(container, field)
        if mode.startswith(CONTAINER_PREFIX):
            yield SingleNodeSetting(key, mode, "use service:NAME for a service of the same project")
    for entry in container.volumes_from:
        yield SingleNodeSetting("volumes_from", entry, "list the volumes in both services")
