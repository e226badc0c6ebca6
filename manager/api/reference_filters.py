"""Filters services by the secrets, configs, networks, volumes, published ports and images that they use."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from common.api.filters import QueryFilters
from common.errors import InvalidArgument
from common.model import Config, Network, Secret, Service
from common.notation.ports import parse_port_range
from common.text.image_reference import parse_reference
from manager.state.lookup import find_object
from manager.state.specs import host_mode_ports
from manager.state.volumes import mounted_volume_names
from manager.store.base import StoreView
from manager.store.indices import port_key
from manager.validation.in_use import service_uses_secret_or_config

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


def _filter_by_secret(view: StoreView, text: str) -> _Services:
    secret = find_object(view, Secret, text)
    return (
        (
            s
            for s in view.find(Service, "held", secret.id)
            if service_uses_secret_or_config(view, s, "secret", secret.id)
        )
        if secret
        else ()
    )


def _filter_by_config(view: StoreView, text: str) -> _Services:
    config = find_object(view, Config, text)
    return (
        (
            s
            for s in view.find(Service, "held", config.id)
            if service_uses_secret_or_config(view, s, "config", config.id)
        )
        if config
        else ()
    )


def _filter_by_network(view: StoreView, text: str) -> _Services:
    network = find_object(view, Network, text)
    return view.find(Service, "network", network.id) if network else ()


def _filter_by_volume(view: StoreView, text: str) -> _Services:
    return (service for service in view.all(Service) if text in mounted_volume_names(view, service))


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


def _filter_by_image(view: StoreView, text: str) -> _Services:
    """Yield the services whose image matches by digest or by tag ("latest" by default)."""
    target = parse_reference(text).with_default_tag()
    for service in view.all(Service):
        container = service.spec.task_template.container_spec
        if container and container.image:
            image = parse_reference(container.image).with_default_tag()
            if image.name == target.name and (
                image.digest == target.digest if target.digest else image.tag == target.tag
            ):
                yield service


FILTERS: dict[str, Callable[[StoreView, str], _Services]] = {
    "secret": _filter_by_secret,
    "config": _filter_by_config,
    "network": _filter_by_network,
    "volume": _filter_by_volume,
    "publish": _filter_by_port,
    "ancestor": _filter_by_image,
}
