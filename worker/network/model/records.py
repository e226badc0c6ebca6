"""Persists network records in the root directory and sandbox records in the state directory.

A record is written before its kernel objects are created and deleted after they are removed. After a crash, comparing the records
with the kernel reveals any unfinished work. Sandboxes do not survive a reboot, so their records are not fsynced.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from pathlib import Path
from typing import TypeVar

import msgspec

from common.fs.durable import ensure_private_dir, write_file_atomically
from common.model import Network
from common.model.container import EndpointSettings
from common.settings import DaemonSettings
from worker.network.base import NetworkSandboxSpec, PortMapping
from worker.network.model.ipam import derive_mac

T = TypeVar("T")
Interface = IPv4Interface | IPv6Interface


@lru_cache(maxsize=64)
def parse_cidr_address(text: str) -> Interface:
    """Parse an address with a prefix length. Cached, because `ipaddress` is slow and a container start parses each one a dozen times."""
    return ip_interface(text)


class NetworkEndpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Describes a container's interface on one network. Addresses include the prefix length and are "" for an unused IP version."""

    network_id: str
    endpoint_id: str
    interface: str  # inside the sandbox
    host_interface: str  # "" for macvlan, which has no host end
    mac: str
    ipv4: str = ""
    ipv6: str = ""
    gateway4: str = ""
    gateway6: str = ""
    sysctls: dict[str, str] = {}
    dns_names: list[str] = []
    private_name: str = msgspec.field(name="fallback_name", default="")  # in lowercase; only its stack resolves it
    settings: EndpointSettings = EndpointSettings()  # as requested

    @property
    def derived_mac(self) -> str:
        """Return the IP-derived MAC address, by which other nodes know this endpoint, or "" if the endpoint has no custom MAC."""
        first = self.ipv4 or self.ipv6
        derived = derive_mac(parse_cidr_address(first).ip) if first and self.mac else self.mac
        return "" if derived == self.mac else derived

    @property
    def addresses(self) -> list[Interface]:
        """Return all addresses of the interface, including requested link-local ones."""
        config = self.settings.ipam_config
        local = [f"{ip}/{64 if ':' in ip else 16}" for ip in (config.link_local_ips if config else ())]
        return [parse_cidr_address(text) for text in (self.ipv4, self.ipv6, *local) if text]


class SandboxRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Records a sandbox's spec and allocations. `ports` have their host ports resolved. `mode` is bridge, host or none."""

    spec: NetworkSandboxSpec
    mode: str = "bridge"
    endpoints: tuple[NetworkEndpoint, ...] = ()
    ports: tuple[PortMapping, ...] = ()

    @property
    def id(self) -> str:
        return self.spec.container_id


class NetworkRecordStore:
    """Manages the network layer's directories and record files."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._networks_dir = settings.root / "networks"
        self._cluster_dir = settings.root / "networks" / "cluster"
        self._sandboxes_dir = settings.state / "network" / "sandboxes"
        # Applications in containers rely on this directory name to find their container ID in /proc/self/mountinfo.
        self._etc_dir = settings.state / "network" / "containers"
        # Versions before 0.2.0 used this directory, and running containers still have its files mounted.
        self._legacy_etc_dir = settings.state / "network" / "files"
        self._namespaces_dir = settings.state / "netns"
        self.resolver_dir = settings.state / "network"  # holds the resolver's socket

    def create_directories(self) -> None:
        for directory in (self.resolver_dir, self._namespaces_dir):
            ensure_private_dir(directory)
        for directory in (self._networks_dir, self._cluster_dir, self._sandboxes_dir, self._etc_dir):
            directory.mkdir(parents=True, exist_ok=True)
        for legacy_dir in self._legacy_etc_dir.glob("*"):
            with suppress(OSError):  # newer files already exist
                legacy_dir.rename(self._etc_dir / legacy_dir.name)

    @property
    def namespaces_dir(self) -> Path:
        return self._namespaces_dir

    def namespace_path(self, container_id: str) -> Path:
        return self._namespaces_dir / container_id

    def list_namespaces(self) -> list[str]:
        return sorted(os.listdir(self._namespaces_dir))

    def etc_dir(self, container_id: str) -> Path:
        """Return the directory that holds a sandbox's resolv.conf, hosts and hostname."""
        return self._etc_dir / container_id

    def list_etc_dirs(self) -> list[str]:
        return sorted(os.listdir(self._etc_dir))

    def load_networks(self, *, cluster: bool) -> Iterator[Network]:
        return _load_records(self._cluster_dir if cluster else self._networks_dir, Network)

    def save_network(self, network: Network, *, cluster: bool) -> None:
        directory = self._cluster_dir if cluster else self._networks_dir
        write_file_atomically(directory / f"{network.id}.json", msgspec.json.encode(network))

    def remove_network(self, network_id: str, *, cluster: bool) -> None:
        directory = self._cluster_dir if cluster else self._networks_dir
        (directory / f"{network_id}.json").unlink(missing_ok=True)

    def load_sandboxes(self) -> Iterator[SandboxRecord]:
        return _load_records(self._sandboxes_dir, SandboxRecord)

    def save_sandbox(self, record: SandboxRecord) -> None:
        write_file_atomically(self._sandboxes_dir / f"{record.id}.json", msgspec.json.encode(record), durable=False)

    def remove_sandbox(self, container_id: str) -> None:
        (self._sandboxes_dir / f"{container_id}.json").unlink(missing_ok=True)


def _load_records(directory: Path, kind: type[T]) -> Iterator[T]:
    """Yield all records in a directory, deleting temporary files left by interrupted writes."""
    for path in sorted(directory.iterdir()):
        if path.name.startswith("."):
            path.unlink()
        elif path.suffix == ".json":
            yield msgspec.json.decode(path.read_bytes(), type=kind)
