"""Compatibility with Docker clients, which drop Shoal's extension fields from specs and do not expect an implicit cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

import msgspec
from msgspec.structs import astuple, replace

from common.errors import NotAcceptable
from common.model import Cluster, ServiceSpec
from common.model.extensions import EXTENSION_FIELDS
from common.model.service import NetworkAttachmentConfig, Placement

SHOAL_AGENT_PREFIX = "shoal"  # User-Agent prefix of clients that know all fields
_DOCKER_CLI_AGENT_PREFIX = "Docker-Client/"
T = TypeVar("T", bound=msgspec.Struct)


def restore_extension_fields(before: ServiceSpec, spec: ServiceSpec, agent: str) -> ServiceSpec:
    """Return `spec` with extension fields copied from `before`, if the client `agent` drops such fields.

    This covers the fields of the service, its container and its placement. Networks and ports get their fields back only if nothing
    else about them changed.
    """
    if agent.startswith(SHOAL_AGENT_PREFIX):  # Shoal clients change networks only in the task template
        return spec if spec.task_template.networks else replace(spec, networks=[])
    old, new = before.task_template, spec.task_template
    if old.container_spec and new.container_spec:
        new = replace(new, container_spec=_copy_extension_fields(old.container_spec, new.container_spec))
    if old.placement and old.placement.pinned:
        new = replace(new, placement=_copy_extension_fields(old.placement, new.placement or Placement()))
    new = replace(new, networks=_merge_networks(before, spec))
    spec = _copy_extension_fields(before, replace(spec, task_template=new))
    if spec.endpoint_spec and before.endpoint_spec:
        ports = _restore_unchanged_items(before.endpoint_spec.ports, spec.endpoint_spec.ports)
        spec = replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=ports))
    return spec


def _merge_networks(before: ServiceSpec, spec: ServiceSpec) -> list[NetworkAttachmentConfig]:
    """Return the task template's networks, unless the client set or changed only the top-level ones."""
    old = before.task_template.networks
    inner, top = (_restore_unchanged_items(old, networks) for networks in (spec.task_template.networks, spec.networks))
    changed = before.networks and top and top != old and inner == old
    return top if changed or not inner else inner


def _restore_unchanged_items(before: Sequence[T], items: Sequence[T]) -> list[T]:
    if not (extended := [item for item in before if item != _copy_extension_fields(type(item)(), item)]):
        return [*items]
    by_plain_form = {_comparison_key(_copy_extension_fields(type(item)(), item)): item for item in reversed(extended)}
    return [by_plain_form.get(_comparison_key(item), item) for item in items]


def _comparison_key(item: msgspec.Struct) -> str:
    return repr([sorted(value.items()) if isinstance(value, dict) else value for value in astuple(item)])


def _copy_extension_fields(before: T, spec: T) -> T:
    return replace(spec, **{name: getattr(before, name) for name in EXTENSION_FIELDS[type(spec)]})


def is_docker_cli(agent: str) -> bool:
    return agent.startswith(_DOCKER_CLI_AGENT_PREFIX)


def check_swarm_initialized(cluster: Cluster, agent: str) -> None:
    """Raise NotAcceptable for the Docker CLI before `swarm init`, or `swarm join-token` would print an empty token."""
    if cluster.implicit and is_docker_cli(agent):
        raise NotAcceptable('other nodes cannot join this node yet: run "docker swarm init" first')
