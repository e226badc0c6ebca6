"""The network's boundary: sandboxes (network namespaces) and their endpoints on networks.

A sandbox outlives the daemon: its namespace is pinned by a mount below the state folder. Addresses of bridge networks
are given here, those of overlay networks come with the request (the control plane gave them).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from common.doctor import Difference
from common.model import Network, NetworkInspect, NetworkSpec, WireGuard
from common.model.container import EndpointSettings, PortBinding
from common.places import AttachResponse
from common.wire import Peer, ServiceEndpoint
from worker.web.plan import ProxyInputs


class Attachment(msgspec.Struct, frozen=True, kw_only=True):
    """A wish: put the container on `network` (name or id) with these settings."""

    network: str
    settings: EndpointSettings = EndpointSettings()


class PortMapping(msgspec.Struct, frozen=True, kw_only=True):
    """One published port. On the way in, `host_port` 0 asks for an ephemeral one, `last_host_port` for the first that
    is free from `host_port` up to it."""

    protocol: str  # tcp, udp, sctp
    container_port: int
    host_ip: str = ""  # "": 0.0.0.0 and ::
    host_port: int = 0
    last_host_port: int = 0  # 0: `host_port` alone


class ExtraHost(msgspec.Struct, frozen=True, kw_only=True):
    """A line of /etc/hosts."""

    address: str
    names: tuple[str, ...]


class SandboxSpec(msgspec.Struct, frozen=True, kw_only=True):
    """What a container wants of the network. `dns*`, `extra_hosts` and `links` also go to resolv.conf and hosts.

    `assigned`: the control plane gave the addresses on the cluster's networks; elsewise it is asked for them. `privileged`: it may
    send what it likes on local networks, as it may do anything else to its host. `users`: the user namespace whose the network is.
    """

    container_id: str
    name: str
    hostname: str
    domainname: str = ""
    attachments: tuple[Attachment, ...] = ()
    ports: tuple[PortMapping, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    links: tuple[ExtraHost, ...] = ()
    sysctls: dict[str, str] = {}
    assigned: bool = False
    privileged: bool = False
    users: str = ""


class Sandbox(msgspec.Struct, frozen=True, kw_only=True):
    """What it got: the namespace's path, the files to mount into the container, endpoints and ports by name."""

    container_id: str
    path: Path  # of the network namespace
    resolv_conf: Path
    hosts: Path
    hostname: Path
    endpoints: dict[str, EndpointSettings] = {}  # by network name
    ports: dict[str, list[PortBinding] | None] = {}  # "80/tcp" → bindings, as NetworkSettings.Ports


class LocalNodeInfo(msgspec.Struct, frozen=True):
    """Which node this is, and the address at which it takes in the cluster's networks: empty where there are no other nodes."""

    node_id: str = ""
    data_path: str = ""


class NetworkRef(msgspec.Struct, frozen=True):
    """What a network is called by."""

    id: str
    name: str


class Networks(Protocol):
    """All networks of one node and the containers on them."""

    async def create(self, spec: NetworkSpec) -> str:
        """Make a network of driver bridge; return its id. Conflict where the name is taken or a subnet overlaps."""

    async def remove(self, network: str) -> None: ...

    def inspect(self, network: str) -> NetworkInspect: ...

    def lookup(self, network: str) -> NetworkRef:
        """Its id and name, without a look at all its containers. Raises NotFound."""

    def list(self) -> Sequence[NetworkInspect]: ...

    async def open(self, spec: SandboxSpec) -> Sandbox:
        """Make the namespace with all endpoints, ports and DNS; all or nothing."""

    async def close(self, container_id: str) -> None:
        """Give everything back: addresses, ports, namespace, files. Idempotent."""

    async def connect(self, container_id: str, attachment: Attachment) -> EndpointSettings: ...

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None: ...

    def sandbox(self, container_id: str) -> Sandbox | None: ...

    def rename(self, container_id: str, name: str) -> None:
        """The container's new name answers in DNS, the old one no more."""

    def set_links(self, container_id: str, links: Sequence[ExtraHost]) -> None:
        """Other lines in the hosts file of an open sandbox."""

    async def recover(self, running: Sequence[str]) -> None:
        """After a daemon's restart: keep the sandboxes of these containers, close all others, repair."""

    def stats(self, container_id: str) -> dict[str, dict[str, int]]:
        """Interface name → rx_bytes, rx_packets, rx_errors, rx_dropped, tx_…, as Docker's stats show them."""

    async def diagnose(self, networks: Sequence[str], *, repair: bool) -> tuple[Sequence[str], Sequence[Difference]]:
        """How the kernel differs from what should be: of the networks with these names or ids, or of everything. Those of them
        that are known here come first in the answer."""


class ClusterNetworks(Protocol):
    """What the session adds: networks, service addresses and published ports that the control plane decided."""

    @property
    def preserves_client_ip(self) -> bool:
        """Whether tasks here see the clients of published ports as they are, by whatever node they came in."""

    @property
    def conflicting_ports(self) -> Sequence[str]:
        """Published ports of services that other programs of this host have: "22/tcp"."""

    @property
    def local_subnets(self) -> Sequence[str]:
        """Of this node's own networks."""

    async def ensure_network(self, network: Network, *, patient: bool = False) -> None:
        """Make the overlay network known here, and realise it when the first sandbox needs it. `patient`: where a removed network has its
        subnet, wait for that one's end."""

    async def remove_unused(self, needed: Callable[[], Collection[str]]) -> None:
        """Forget the networks that no sandbox is on and whose ids are not `needed`."""

    def wireguard_info(self) -> WireGuard | None:
        """How this node takes in what is encrypted, for its description; None where there are no other nodes."""

    def record_keys_sent(self, description: WireGuard | None) -> None:
        """The managers were sent this."""

    def rotate_keys(self, asked: int) -> None:
        """How often users have asked for new keys by now."""

    def attached_containers(self) -> Sequence[str]:
        """Ids of users' containers that hold, or are asking for, places on the cluster's networks."""

    async def set_peers(self, peers: Sequence[Peer]) -> None:
        """The full set of what is on other nodes, and of this node's own addresses: the kernel's entries become exactly so."""

    @property
    def proxy_error(self) -> str:
        """Why this node does not lead to web addresses; "" where it does, or need not."""

    @property
    def raw_config_errors(self) -> Mapping[str, str]:
        """Why HAProxy does not take the raw lines of web addresses, by address."""

    async def set_endpoints(self, endpoints: Sequence[ServiceEndpoint], web: ProxyInputs | None = None) -> None:
        """The full set of service endpoints: VIPs, published ports, web addresses and DNS names become exactly so. `web`: what managers
        say for web addresses beside them, None while none was heard."""


class ControlPlane(Protocol):
    """What the network asks of the control plane itself: places of users' containers on the cluster's networks."""

    def local_node(self) -> LocalNodeInfo: ...

    async def attach(
        self, container_id: str, network: str, addresses: Sequence[str], names: Sequence[str]
    ) -> AttachResponse:
        """A place on the network (name or id), the same again for one who has it; `addresses` are wishes, `names` answer there.

        Raises NotFound, Forbidden (not attachable, address in use), InvalidArgument, Conflict (no address is free),
        Unavailable.
        """

    async def detach(self, container_id: str, network_id: str) -> None:
        """Idempotent. Raises Unavailable."""
