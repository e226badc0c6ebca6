"""Finds the settings of a service that only a development node accepts, because they refer to objects of a single node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from common.model import ContainerSpec, ServiceSpec


class SingleNodeSetting(NamedTuple):
    """Holds a compose key with one of its values, and what to use instead on other nodes."""

    key: str
    value: str
    alternative: str


def list_single_node_settings(spec: ServiceSpec) -> Iterator[SingleNodeSetting]:
    container = spec.task_template.container_spec or ContainerSpec()
    for network in container.local_networks:
        yield SingleNodeSetting("networks", network.target, "create the network with the overlay driver")
