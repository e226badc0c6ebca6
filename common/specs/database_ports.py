"""Recognizes databases that are published on all addresses, as development compose files often do with a trivial password."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from common.specs.known_software import DATABASES_BY_PORT

_ALL_ADDRESSES = ("", "0.0.0.0", "::")


class DatabasePort(NamedTuple):
    service: str
    target: int
    published: int  # 0 if it is assigned automatically

    @property
    def numbers(self) -> tuple[int, int]:
        return self.target, self.published

    def describe(self) -> str:
        port = f"port {self.published}" if self.published else "an automatic port"
        return (
            f"service {self.service} publishes {DATABASES_BY_PORT[self.target]} on {port} of all addresses, "
            "so anyone can connect unless a firewall restricts it"
        )

    def suggest_remedy(self) -> str:
        mapping = f"127.0.0.1:{self.published or self.target}:{self.target}"
        return f'remove the port or publish "{mapping}", and use `shoal port-forward {self.service} {self.target}`'

    def suggest_consent(self) -> str:
        return f'To publish it on purpose, write "0.0.0.0:{self.published or ""}:{self.target}"'


def find_database_ports(service: str, ports: Iterable[Mapping[str, Any]]) -> list[DatabasePort]:
    """Return the exposed databases among PortConfigs in their JSON form. The container's port identifies a database."""
    return [
        DatabasePort(service, port["TargetPort"], port.get("PublishedPort", 0))
        for port in ports
        if port.get("TargetPort") in DATABASES_BY_PORT and port.get("HostIP", "") in _ALL_ADDRESSES
    ]
