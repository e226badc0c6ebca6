"""Gathers what the checks and the plan need to know about a host."""

from __future__ import annotations

import json
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from cli.api.node_info import is_development_node
from cli.provision.remote import RemoteHost

REBUILD_SEPARATOR = (
    "-python"  # in a directory's name, between the release and the Python version that it was rebuilt for
)


class Port(NamedTuple):
    number: int
    protocol: str

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


@dataclass(frozen=True)
class DaemonFacts:
    """Describes a running shoald."""

    node_id: str
    address: str = ""  # advertised to other nodes; empty on a standalone node
    is_manager: bool = False
    is_locked: bool = False
    is_development: bool = False
    cluster_labels: dict[str, str] = field(default_factory=dict)  # known only to managers
    object_kinds: tuple[str, ...] = ()  # what joining would delete from a standalone node, such as "services"


@dataclass(frozen=True, kw_only=True)
class HostFacts:
    """Describes a host. Strings are empty if the host lacks the item."""

    name: str  # the SSH address
    hostname: str
    machine_id: str  # equal if two SSH addresses reach the same host
    kernel: str
    architecture: str
    os_id: str  # ID, VERSION_ID and PRETTY_NAME of os-release(5)
    os_version: str
    os_name: str
    has_systemd: bool
    package_manager: str
    default_python_version: str
    python: str  # the path of a Python that is new enough for Shoal
    has_venv: bool
    free_bytes: int
    data_filesystem: str = ""  # of /var/lib/shoal
    data_free_bytes: int = 0
    has_volumes: bool = False
    has_volume_pool: bool = False
    used_ports: frozenset[Port]
    has_wireguard_device: bool = False  # Shoal's own, which remains after `swarm leave` until the tasks have stopped
    lacks_ipv6: bool = False  # in the kernel
    interface_addresses: tuple[tuple[str, str], ...]  # interface and address
    server_address: str = ""  # see RemoteHost
    dialed_addresses: tuple[str, ...] = ()
    clock_offset: tuple[float, float] = (0.0, 0.0)  # see RemoteHost.measure_clock
    can_use_socket: bool  # the login user is root or in the group shoal
    releases: frozenset[str]  # those that are staged and intact
    current_release: str
    rebuild_suffix: str = ""  # follows `current_release` in the name of its directory
    newer_python: str = ""  # the distribution's version, if the current release runs on an older one
    shoald: str  # the executable in the systemd unit
    custom_unit_file: str = ""  # a unit or drop-in that gives shoald flags or another executable
    has_unfinished_upgrade: bool = False
    has_dev_setting: bool = False  # in the configuration file
    is_broken: bool = False  # systemd has no installation that it could start
    data_version: str = ""  # of the Shoal that last wrote to the data directory
    has_running_containers: bool = False
    cluster_id: str = ""  # this and the next two are read from the disk
    stored_node_id: str = ""
    stored_role: str = ""
    has_cluster_identity: bool
    daemon: DaemonFacts | None  # None if shoald does not respond

    @property
    def installed_release(self) -> str:
        """The name of the current release, or the version that a manual installation last ran."""
        return self.current_release or self.data_version

    @property
    def current_directory(self) -> str:
        return self.current_release + self.rebuild_suffix

    @property
    def is_in_cluster(self) -> bool:
        return bool(self.daemon.address) if self.daemon else self.has_cluster_identity

    @property
    def is_development(self) -> bool:
        return self.daemon.is_development if self.daemon else self.has_dev_setting

    @property
    def probe_python(self) -> str:
        """A Python that can run the network probe, which does not need a new one."""
        return self.python or ("python3" if self.default_python_version else "")

    @property
    def node_id(self) -> str:
        return self.daemon.node_id if self.daemon and self.daemon.node_id else self.stored_node_id


def gather_facts(host: RemoteHost) -> HostFacts:
    """Inspect a host without changing it. Raises CliError."""
    facts = parse_facts(host.name, host.run("facts", host.user))
    return replace(
        facts,
        server_address=host.server_address,
        dialed_addresses=tuple(host.resolve_dialed_addresses()),
        clock_offset=host.measure_clock(),
        can_use_socket=host.is_root or facts.can_use_socket,
    )


def parse_facts(name: str, output: str) -> HostFacts:
    """Parse the output of `facts` in host.sh."""
    values: defaultdict[str, list[str]] = defaultdict(list)
    for line in output.splitlines():
        key, _, value = line.partition("=")
        values[key].append(value.strip())

    def first(key: str) -> str:
        return next(iter(values[key]), "")

    def pairs(key: str) -> list[tuple[str, str]]:
        return [value.partition(" ")[::2] for value in values[key]]

    directory = first("current_release")
    release = directory.partition(REBUILD_SEPARATOR)[0]
    return HostFacts(
        name=name,
        hostname=first("hostname"),
        machine_id=first("machine"),
        kernel=first("kernel"),
        architecture=first("architecture"),
        os_id=first("os_id"),
        os_version=first("os_version"),
        os_name=first("os_name") or first("kernel"),
        has_systemd=bool(first("systemd")),
        package_manager=first("package_manager"),
        default_python_version=first("default_python"),
        python=first("python"),
        has_venv=bool(first("venv")),
        free_bytes=int(first("free_kib") or 0) * 1024,
        data_filesystem=first("data_filesystem"),
        data_free_bytes=int(first("data_free_kib") or 0) * 1024,
        has_volumes=bool(first("volumes")),
        has_volume_pool=bool(first("volume_pool")),
        used_ports=frozenset(Port(int(number, 16), protocol) for protocol, number in pairs("port")),
        has_wireguard_device=bool(first("wireguard_device")),
        lacks_ipv6=bool(first("lacks_ipv6")),
        interface_addresses=tuple(pairs("address")),
        can_use_socket="shoal" in first("groups").split(),
        releases=frozenset(values["release"]),
        current_release=release,
        rebuild_suffix=directory.removeprefix(release),
        newer_python=first("newer_python"),
        shoald=first("shoald"),
        custom_unit_file=first("custom_unit"),
        has_unfinished_upgrade=bool(first("unfinished_upgrade")),
        has_dev_setting=bool(first("development")),
        is_broken=bool(first("broken")),
        data_version=first("data_version"),
        has_running_containers=bool(first("running_containers")),
        cluster_id=first("stored_cluster_id"),
        stored_node_id=first("stored_node_id"),
        stored_role=first("stored_role"),
        has_cluster_identity=bool(first("cluster_identity")),
        daemon=parse_daemon_info(json.loads(first("info")), tuple(values["objects"])) if first("info") else None,
    )


def parse_daemon_info(info: dict[str, Any], object_kinds: tuple[str, ...] = ()) -> DaemonFacts:
    """Parse the response of GET /info."""
    swarm = info.get("Swarm") or {}
    return DaemonFacts(
        node_id=swarm.get("NodeID", ""),
        address=swarm.get("NodeAddr", ""),
        is_manager=bool(swarm.get("ControlAvailable")),
        is_locked=swarm.get("LocalNodeState") == "locked",
        is_development=is_development_node(info),
        cluster_labels=((swarm.get("Cluster") or {}).get("Spec") or {}).get("Labels") or {},
        object_kinds=object_kinds,
    )
