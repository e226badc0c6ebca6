"""Finds the local networks that are running out of addresses. Managers check the overlay networks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import NetworkInspect
from common.protocol.checkup import WARNING, DoctorFinding
from common.specs.subnet_warnings import describe_address_shortage, describe_shortage_remedy


def find_local_address_shortages(networks: Iterable[NetworkInspect]) -> Iterator[DoctorFinding]:
    for network in networks:
        if network.status and (text := describe_address_shortage(network.name, network.status)):
            remedy = describe_shortage_remedy(is_ingress=False)
            yield DoctorFinding(level=WARNING, topic="addresses", text=text, next=remedy)
