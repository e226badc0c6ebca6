"""What Docker's own clients cannot know: fields of ours, which they leave out when they send a spec back, and that a cluster may be
there before anybody made it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from common.errors import NotAcceptable
from common.model import Cluster, ServiceSpec
from common.model.beyond import EXTENSION_FIELDS
from common.model.service import NetworkAttachmentConfig, Placement

SHOAL_AGENT_PREFIX = "shoal"  # how the User-Agent of clients begins that know all fields
_DOCKER_CLI_AGENT_PREFIX = "Docker-Client/"
T = TypeVar("T", bound=msgspec.Struct)


def restore_extension_fields(before: ServiceSpec, given: ServiceSpec, agent: str) -> ServiceSpec:
    """`given` with what a client of the name `agent` left out: of its container, its node, what it depends on, and of networks and
    ports that are otherwise as they were."""
    if agent.startswith(SHOAL_AGENT_PREFIX):  # they change networks in the task template alone
        return given if given.task_template.networks else replace(given, networks=[])
    old, new = before.task_template, given.task_template
    if old.container_spec and new.container_spec:
        new = replace(new, container_spec=_copy_extension_fields(old.container_spec, new.container_spec))
    if old.placement and old.placement.pinned:
        new = replace(new, placement=_copy_extension_fields(old.placement, new.placement or Placement()))
    new = replace(new, networks=_merge_networks(before, given))
    given = _copy_extension_fields(before, replace(given, task_template=new))
    if given.endpoint_spec and before.endpoint_spec:
        ports = _restore_unchanged_items(before.endpoint_spec.ports, given.endpoint_spec.ports)
        given = replace(given, endpoint_spec=replace(given.endpoint_spec, ports=ports))
    return given


def _merge_networks(before: ServiceSpec, given: ServiceSpec) -> list[NetworkAttachmentConfig]:
    """Those of the task template, unless the client named or changed some only at the top."""
    old = before.task_template.networks
    inner, top = (
        _restore_unchanged_items(old, networks) for networks in (given.task_template.networks, given.networks)
    )
    changed = before.networks and top and top != old and inner == old
    return top if changed or not inner else inner


def _restore_unchanged_items(before: Sequence[T], given: Sequence[T]) -> list[T]:
    known = [(_copy_extension_fields(type(item)(), item), item) for item in before]
    return [next((item for plain, item in known if plain == new), new) for new in given]


def _copy_extension_fields(before: T, given: T) -> T:
    """`given`, with the other's fields as far as they are ours."""
    return replace(given, **{name: getattr(before, name) for name in EXTENSION_FIELDS[type(given)]})


def check_swarm_initialized(cluster: Cluster, agent: str) -> None:
    """`docker swarm join-token` would show an empty token as if it were one. Raises NotAcceptable."""
    if cluster.implicit and agent.startswith(_DOCKER_CLI_AGENT_PREFIX):
        raise NotAcceptable('other nodes cannot join this node yet: run "docker swarm init" first')
