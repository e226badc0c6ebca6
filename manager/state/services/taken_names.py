"""Decides whether a stack can use a DNS name without its own prefix, as the commits of a followed repository do."""

from __future__ import annotations

import re
from collections.abc import Iterable

from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Network, Service, ServiceSpec
from manager.state.lookup import stack_name_of
from manager.state.previews.previews import find_group_of_stack
from manager.state.scoped_view import StackOwnership, is_shared_across_stacks
from manager.store.base import StoreView
from manager.store.indices import generated_name_prefix

_SINGLE_LABEL = re.compile(r"[\w-]+")  # a name with a dot could be that of an outside server, and a template any name


def has_other_stacks_prefix(view: StoreView, stack: str, name: str) -> bool:
    """Return whether the name is reserved for another stack, ignoring case. A template could expand to such a name."""
    owners = StackOwnership(view, [stack])
    if owners.owner_of_dns_name(name) == stack:
        return False
    if "{{" in name or owners.owner_of_name(name):
        return True
    return any(name.lower().startswith(f"{other.lower()}_") for other in owners.stacks)


def is_name_free_on_network(view: StoreView, stack: str, name: str, network_id: str) -> bool:
    """Return whether the stack can publish the name there without receiving connections that are meant for another stack.

    A client merges the records of all its networks, so every service counts in each stack that has joined the network.
    """
    network = view.get(Network, network_id)
    if network is None or not is_shared_across_stacks(network):
        return True
    if not _SINGLE_LABEL.fullmatch(name) or has_other_stacks_prefix(view, stack, name):
        return False
    return not any(_has_name(service.spec, name.lower()) for service in _list_neighbors(view, stack, network_id))


def _list_neighbors(view: StoreView, stack: str, network_id: str) -> Iterable[Service]:
    """Omit previews. They have the names of production, often before production does."""
    members = view.find(Service, "network", network_id)
    yield from (service for service in members if not stack_name_of(service))
    for other in {stack_name_of(service) for service in members} - {"", stack}:
        if not find_group_of_stack(view, other):
            yield from view.find(Service, "stack", other)


def _has_name(spec: ServiceSpec, name: str) -> bool:
    container = spec.task_template.container_spec or ContainerSpec()
    names = [spec.name, compose_service_key(spec.name, spec.labels), container.hostname, container.container_name]
    for attachment in spec.task_template.networks:
        names += (*attachment.aliases, *attachment.stack_aliases)
    return is_generated_name(spec, name) or name in map(str.lower, names)


def is_generated_name(spec: ServiceSpec, name: str) -> bool:
    """Return whether the name is Docker Compose's for a container of the service, such as shop-db-1, ignoring case."""
    prefix, _, number = name.lower().rpartition("-")
    return bool(prefix) and number.isdecimal() and prefix == generated_name_prefix(spec).lower()
