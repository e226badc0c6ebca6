"""Filters services by the secrets, configs, networks, volumes, published ports and images that they use."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any

from common.api.filters import QueryFilters
from common.errors import InvalidArgument
from common.model import Service
from common.notation.ports import parse_port_range
from common.text.image_reference import parse_reference
from manager.state.lookup import find_object
from manager.state.references import STORED_RESOURCE_TYPES, ReferenceReason, find_references, referencing_services
from manager.state.tasks.specs import host_mode_ports
from manager.store.base import StoreView
from manager.store.indices import port_key
from manager.store.resource_keys import ResourceKind

_Services = Iterable[Service]


def matching_service_ids(view: StoreView, filters: QueryFilters) -> Collection[str] | None:
    """Return the IDs of the services that match, or None if no filter in FILTERS is set.

    A service must match at least one value of each filter that is set.
    """
    id_sets = [
        {service.id for text in filters.values(name) for service in find(view, text)}
        for name, find in FILTERS.items()
        if name in filters
    ]
    return set.intersection(*id_sets) if id_sets else None


def _filter_by_resource(kind: ResourceKind, view: StoreView, text: str) -> _Services:
    """Return the services that use the resource now. Networks, secrets and configs are given by name or ID."""
    if kind == "image":
        parse_reference(text)  # rejects an invalid reference
    if kind in STORED_RESOURCE_TYPES:
        object: Any = find_object(view, STORED_RESOURCE_TYPES[kind], text)
        text = object.id if object else ""
    return referencing_services(find_references(view, kind, text), ReferenceReason.SPEC, ReferenceReason.RUNNING)


def _filter_by_port(view: StoreView, text: str) -> _Services:
    """Yield the services that publish a port such as "80", "80/udp" or "8000-8010"."""
    numbers, _, protocol = text.partition("/")
    try:
        first, last = parse_port_range(numbers, text)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    ports = {f"{number}/{protocol or 'tcp'}" for number in range(first, last + 1)}
    for service in view.all(Service):
        if ports.intersection(map(port_key, (*service.endpoint.ports, *host_mode_ports(service.spec)))):
            yield service


FILTERS: dict[str, Callable[[StoreView, str], _Services]] = {
    "secret": partial(_filter_by_resource, "secret"),
    "config": partial(_filter_by_resource, "config"),
    "network": partial(_filter_by_resource, "network"),
    "volume": partial(_filter_by_resource, "volume"),
    "publish": _filter_by_port,
    "ancestor": partial(_filter_by_resource, "image"),
}
