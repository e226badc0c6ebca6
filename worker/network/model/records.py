"""What the network keeps on disk: networks below the root folder, sandboxes below the state folder.

A network's file is written before anything of it exists and removed after everything is gone; so is a sandbox's. What a
killed daemon left half done is found by comparing these files with the kernel. Sandboxes do not outlive a reboot, so
their files are not synced.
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

from common.durable import ensure_private_dir, write_file
from common.model import Network
from common.model.container import EndpointSettings
from common.settings import Settings
from worker.network.base import PortMapping, SandboxSpec
from worker.network.model.ipam import derive_mac

T = TypeVar("T")
Interface = IPv4Interface | IPv6Interface


@lru_cache(maxsize=64)
def parse_interface(text: str) -> Interface:
    """One of an endpoint's addresses. Its start asks for each a dozen times, and ipaddress is slow."""
    return ip_interface(text)


class Endpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A container's interface on one network. Addresses with prefix length, "" where it has none of that version."""

    network_id: str
    endpoint_id: str
    interface: str  # inside the sandbox
    host_interface: str  # "" on a macvlan network: there the kernel has no other end
    mac: str
    ipv4: str = ""
    ipv6: str = ""
    gateway4: str = ""
    gateway6: str = ""
    sysctls: dict[str, str] = {}
    dns_names: list[str] = []
    settings: EndpointSettings = EndpointSettings()  # as asked for

    @property
    def derived_mac(self) -> str:
        """The one that follows from its IP address, by which other nodes know it, where it has another one; else ""."""
        first = self.ipv4 or self.ipv6
        usual = derive_mac(parse_interface(first).ip) if first and self.mac else self.mac
        return "" if usual == self.mac else usual

    @property
    def addresses(self) -> list[Interface]:
        """All that its interface has, with the link-local ones that were asked for."""
        asked = self.settings.ipam_config
        local = [f"{ip}/{64 if ':' in ip else 16}" for ip in (asked.link_local_ips if asked else ())]
        return [parse_interface(text) for text in (self.ipv4, self.ipv6, *local) if text]


class SandboxRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A sandbox: what was asked, what it got. `ports` have their host ports; `mode` is bridge, host or none."""

    spec: SandboxSpec
    mode: str = "bridge"
    endpoints: tuple[Endpoint, ...] = ()
    ports: tuple[PortMapping, ...] = ()

    @property
    def id(self) -> str:
        return self.spec.container_id


class NetworkRecords:
    """The folders and files of the network."""

    def __init__(self, settings: Settings) -> None:
        self._networks_dir = settings.root / "networks"
        self._cluster_dir = settings.root / "networks" / "cluster"
        self._sandboxes_dir = settings.state / "network" / "sandboxes"
        # By this name programs in containers find their id in /proc/self/mountinfo.
        self._etc_dir = settings.state / "network" / "containers"
        # The last release's; running containers have them mounted.
        self._legacy_etc_dir = settings.state / "network" / "files"
        self._namespaces_dir = settings.state / "netns"
        self.resolver_dir = settings.state / "network"  # where the resolver's socket is

    def create_directories(self) -> None:
        for folder in (self.resolver_dir, self._namespaces_dir):
            ensure_private_dir(folder)
        for folder in (self._networks_dir, self._cluster_dir, self._sandboxes_dir, self._etc_dir):
            folder.mkdir(parents=True, exist_ok=True)
        for files in self._legacy_etc_dir.glob("*"):
            with suppress(OSError):  # newer ones are there
                files.rename(self._etc_dir / files.name)

    @property
    def namespaces_dir(self) -> Path:
        """Where sandboxes' namespaces are."""
        return self._namespaces_dir

    def namespace_path(self, container_id: str) -> Path:
        return self._namespaces_dir / container_id

    def list_namespaces(self) -> list[str]:
        return sorted(os.listdir(self._namespaces_dir))

    def etc_dir(self, container_id: str) -> Path:
        """The folder of a sandbox's resolv.conf, hosts and hostname."""
        return self._etc_dir / container_id

    def list_etc_dirs(self) -> list[str]:
        return sorted(os.listdir(self._etc_dir))

    def load_networks(self, *, cluster: bool) -> Iterator[Network]:
        return _load_records(self._cluster_dir if cluster else self._networks_dir, Network)

    def save_network(self, network: Network, *, cluster: bool) -> None:
        folder = self._cluster_dir if cluster else self._networks_dir
        write_file(folder / f"{network.id}.json", msgspec.json.encode(network))

    def remove_network(self, network_id: str, *, cluster: bool) -> None:
        folder = self._cluster_dir if cluster else self._networks_dir
        (folder / f"{network_id}.json").unlink(missing_ok=True)

    def load_sandboxes(self) -> Iterator[SandboxRecord]:
        return _load_records(self._sandboxes_dir, SandboxRecord)

    def save_sandbox(self, record: SandboxRecord) -> None:
        write_file(self._sandboxes_dir / f"{record.id}.json", msgspec.json.encode(record), durable=False)

    def remove_sandbox(self, container_id: str) -> None:
        (self._sandboxes_dir / f"{container_id}.json").unlink(missing_ok=True)


def _load_records(folder: Path, kind: type[T]) -> Iterator[T]:
    """All records of a folder; remains of interrupted writes are removed."""
    for path in sorted(folder.iterdir()):
        if path.name.startswith("."):
            path.unlink()
        elif path.suffix == ".json":
            yield msgspec.json.decode(path.read_bytes(), type=kind)
