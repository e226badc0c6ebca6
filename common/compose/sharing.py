"""Translates the keys with which a service of a compose project shares parts of another container.

Some of them need a development node (common/specs/single_node.py). `stack deploy` rejects or ignores these keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from common.compose.errors import ComposeError
from common.compose.names import StackContext, is_compose_mode
from common.compose.service_names import cluster_service_name
from common.compose.values import as_str, as_str_list
from common.specs.single_node import (
    CONTAINER_PREFIX,
    NAMESPACE_FIELDS,
    SERVICE_PREFIX,
    is_shared_mode,
    is_valid_volume_source,
    referenced_service,
    split_volume_source,
)

Spec = dict[str, Any]
_API_FIELDS = {"network_mode": "NetworkMode", "ipc": "IpcMode", "pid": "PidMode"}
_OWN_NETWORK_KEYS = ("networks", "ports", "hostname", "mac_address", "dns", "extra_hosts")


def shares_network(service: Mapping[str, Any]) -> bool:
    return is_compose_mode(service) and is_shared_mode(str(service.get("network_mode")))


def list_namespace_owners(service: Mapping[str, Any], where: str) -> Iterator[tuple[str, str]]:
    """Yield each key that names a service, with that service."""
    for key in NAMESPACE_FIELDS:
        if owner := referenced_service(as_str(service.get(key), f"{where}.{key}")):
            yield key, owner


def list_volume_owners(service: Mapping[str, Any], where: str) -> list[str]:
    """Return the services in `volumes_from`."""
    owners = (referenced_service(source) for source, _ in _parse_volumes_from(service, where))
    return [*filter(None, owners)]


def _parse_volumes_from(service: Mapping[str, Any], where: str) -> Iterator[tuple[str, str]]:
    """Yield each entry as `split_volume_source` does. In a compose file, a service has no prefix."""
    path = f"{where}.volumes_from"
    for text in as_str_list(service.get("volumes_from"), path):
        entry = text if text.startswith(CONTAINER_PREFIX) else SERVICE_PREFIX + text
        if not is_valid_volume_source(entry):
            raise ComposeError(
                path, f"invalid entry {text!r}: use SERVICE or container:NAME, and optionally :ro or :rw"
            )
        yield split_volume_source(entry)


def translate_volumes_from(service: Spec, names: StackContext, where: str) -> list[str]:
    path = f"{where}.volumes_from"
    entries = []
    for source, access in _parse_volumes_from(service, where):
        name = _qualify(source, names, path)
        entries.append(f"{name}:{access}" if access else name)
    return entries


def translate_shared_namespaces(service: Spec, names: StackContext, where: str) -> Spec:
    """Return the fields of the ContainerSpec that name another service or container. Raises ComposeError."""
    fields = {}
    for key, field in _API_FIELDS.items():
        mode = as_str(service.get(key), f"{where}.{key}")
        if not is_shared_mode(mode):
            continue
        if is_compose_mode(service):
            fields[field] = _qualify(mode, names, f"{where}.{key}")
        elif key != "network_mode":  # which is ignored with a note
            raise ComposeError(
                f"{where}.{key}",
                f"{mode} is not supported because containers may run on different nodes: use host, or remove the key",
            )
    if shares_network(service):
        _check_no_own_network(service, where)
    return fields


def _qualify(reference: str, names: StackContext, where: str) -> str:
    """Give the service in `service:KEY` its full name."""
    if not reference.partition(":")[2]:
        raise ComposeError(where, f"{reference!r} lacks a name")
    key = referenced_service(reference)
    return SERVICE_PREFIX + cluster_service_name(names.stack, key) if key else reference


def _check_no_own_network(service: Spec, where: str) -> None:
    for key in _OWN_NETWORK_KEYS:
        if service.get(key):
            raise ComposeError(
                f"{where}.{key}",
                f"cannot be used with network_mode {service['network_mode']}: set it on the network's owner",
            )
