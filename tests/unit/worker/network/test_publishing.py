"""Tests allocating host ports for a container's published ports."""

from collections.abc import Sequence
from typing import Any

import pytest

from common.errors import Conflict
from worker.network.base import PortMapping
from worker.network.firewall.port_mapping import PortPublisher


class FakePortAllocator:
    """A fake port allocator that picks the lowest free port, starting at 40001 if none is requested."""

    def __init__(self) -> None:
        self.reserved: set[int] = set()

    def reserve(self, protocol: str, addresses: Sequence[str], first: int, last: int) -> int:
        candidates = range(first, max(first, last) + 1) if first else range(40001, 40010)
        free = [port for port in candidates if port not in self.reserved]
        if not free:
            raise Conflict("port is already allocated")
        self.reserved.add(free[0])
        return free[0]

    def release(self, protocol: str, addresses: Sequence[str], port: int) -> None:
        self.reserved.discard(port)


def mapping(container_port: int, first: int = 0, last: int = 0) -> PortMapping:
    return PortMapping(protocol="tcp", container_port=container_port, host_port=first, last_host_port=last)


def test_fixed_ports_are_allocated_before_ranges_and_ephemeral_ports() -> None:
    ports: Any = FakePortAllocator()
    reserved = PortPublisher(None, ports, None).reserve(
        [mapping(80), mapping(81, 40001, 40003), mapping(82, 40001)], ""
    )  # type: ignore[arg-type]
    assert [(port.container_port, port.host_port) for port in reserved] == [(80, 40003), (81, 40002), (82, 40001)]


def test_port_conflict_releases_all_allocated_ports() -> None:
    ports: Any = FakePortAllocator()
    with pytest.raises(Conflict):
        PortPublisher(None, ports, None).reserve([mapping(80, 5), mapping(81, 5)], "")  # type: ignore[arg-type]
    assert ports.reserved == set()
