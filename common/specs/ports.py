"""Lists the node ports that a service occupies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import PortConfig


def claimed_ports(ports: Iterable[PortConfig]) -> Iterator[PortConfig]:
    """Yield the node ports that `ports` occupy: published ports and health ports."""
    for port in ports:
        if port.published_port:
            yield port
        if port.health_port:
            yield PortConfig(published_port=port.health_port)
