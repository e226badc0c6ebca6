"""Defines the interfaces of the network layer: sandboxes (network namespaces) and their endpoints on networks.

A sandbox outlives the daemon, because a bind mount in the state directory pins its namespace. This node allocates addresses on
bridge networks. The control plane allocates those on overlay networks, and they arrive with the request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from common.model import Network, WireGuard
from common.model.container import EndpointSettings, PortBinding
from common.protocol.attachment_api import NetworkAttachResponse
from common.protocol.data_path import DataPathProbe, DataPathReport
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import Peer, ServiceEndpoint


class NetworkAttachmentRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a connection to `network` (a name or ID) with the given settings."""

    network: str
    settings: EndpointSettings = EndpointSettings()


class PortMapping(msgspec.Struct, frozen=True, kw_only=True):
    """Describes one published port.

    In a request, a `host_port` of 0 selects an ephemeral port, and `last_host_port` selects the first free port in the range that
    starts at `host_port`.
    """

    protocol: str  # tcp, udp, sctp
    container_port: int
    host_ip: str = ""  # "" means 0.0.0.0 and ::
    host_port: int = 0
    last_host_port: int = 0  # 0 means no range


class ExtraHost(msgspec.Struct, frozen=True, kw_only=True):
    """Represents one line of /etc/hosts."""

    address: str
    names: tuple[str, ...]


class NetworkSandboxSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies a container's networking. `dns*`, `extra_hosts` and `links` are also written to resolv.conf and hosts.

    If `assigned` is set, the control plane has already allocated the addresses on cluster networks; otherwise this node requests them.
    `privileged` disables anti-spoofing on local networks, since such a container controls the host anyway. `user_namespace` owns the
    network namespace. The services of `stack` take precedence when a name is resolved. `host_listeners` are the TCP ports that a
    container in the host network exposes. `route_mtu` limits the packets on the default routes, unless it is 0. `embedded_dns`
    enables the embedded resolver even on the default bridge.
    """

    container_id: str
    name: str
    hostname: str
    domainname: str = ""
    attachments: tuple[NetworkAttachmentRequest, ...] = ()
    ports: tuple[PortMapping, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    links: tuple[ExtraHost, ...] = ()
    sysctls: dict[str, str] = {}
    assigned: bool = False
    privileged: bool = False
    user_namespace: str = msgspec.field(name="users", default="")
    stack: str = ""
    compose_service: str = ""  # the full name of the `shoal up` service whose task this is
    host_listeners: tuple[int, ...] = ()
    route_mtu: int = 0
    embedded_dns: bool = False
    confined: bool = False  # on a shared network, only the managers can publish its hostname


class NetworkSandbox(msgspec.Struct, frozen=True, kw_only=True):
    """Describes an open sandbox: its namespace, the files to mount into the container, its endpoints and its ports."""

    container_id: str
    path: Path  # the network namespace
    resolv_conf: Path
    hosts: Path
    hostname: Path
    endpoints: dict[str, EndpointSettings] = {}  # by network name
    ports: dict[str, list[PortBinding] | None] = {}  # "80/tcp" → bindings, as NetworkSettings.Ports


class LocalNodeInfo(msgspec.Struct, frozen=True):
    """Identifies this node. `data_path` is its address for overlay traffic, or "" on a standalone node.

    `blocks_outbound` is set in a recovery rehearsal, whose containers reach only each other.
    """

    node_id: str = ""
    data_path: str = ""
    blocks_outbound: bool = False


class NetworkRef(msgspec.Struct, frozen=True):
    """Identifies a network by ID and name."""

    id: str
    name: str


class ClusterNetworks(Protocol):
    """Receives the networks, service VIPs and published ports that the control plane sends through the session."""

    resync_requested: asyncio.Event  # set when a cluster network loses its last endpoint; the session waits for it

    @property
    def preserves_client_ip(self) -> bool:
        """Return whether local tasks see the real client IP on published ports, whichever node accepted the connection."""

    @property
    def conflicting_ports(self) -> Sequence[str]:
        """Return the published service ports that other processes on this host occupy, such as "22/tcp"."""

    @property
    def local_subnets(self) -> Sequence[str]:
        """Return the subnets of this node's local networks."""

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None:
        """Register an overlay network. Its devices are created when the first sandbox needs them.

        If `wait` is set and a deleted network still holds the subnet, first wait for its removal.
        """

    async def remove_unused(self, needed: Callable[[], Collection[str]]) -> None:
        """Remove the cluster networks that have no sandboxes and whose IDs are not in `needed()`."""

    async def sync_encryption(self, network: Network) -> None:
        """Turn a registered network's encryption on or off to match `network`, without detaching its containers."""

    def wireguard_info(self) -> WireGuard | None:
        """Return the WireGuard public keys and port for the node description, or None on a standalone node."""

    def record_keys_sent(self, description: WireGuard | None) -> None:
        """Record that `description` was sent to the managers."""

    def rotate_keys(self, rotations: int) -> None:
        """Start a key rotation if `rotations`, the total number of rotations that users have requested, has changed."""

    def attached_containers(self) -> Sequence[str]:
        """Return the IDs of standalone containers that have, or are requesting, an attachment to a cluster network."""

    def data_path_sources(self, advertised: str) -> Sequence[str]:
        """Return the addresses other than the advertised one from which this node's VXLAN packets may come."""

    async def set_peers(self, peers: Sequence[Peer]) -> None:
        """Sync the kernel's forwarding entries to the full set of peers, which also includes this node's own addresses."""

    async def set_endpoints(self, endpoints: Sequence[ServiceEndpoint]) -> None:
        """Sync VIPs, published ports and DNS names to the full set of service endpoints."""

    async def diagnose(
        self, networks: Sequence[str], *, repair: bool
    ) -> tuple[Sequence[str], Sequence[NetworkDifference]]:
        """Compare the kernel with the desired state of `networks` (names or IDs). An empty `networks` means the whole node.

        Return the entries of `networks` that exist on this node, and the differences.
        """

    async def probe_data_path(self, probe: DataPathProbe) -> DataPathReport:
        """Run one round of a data path test. Raises Unavailable or OSError."""


class NetworkControlPlane(Protocol):
    """Requests attachments of standalone containers to cluster networks from the managers."""

    def local_node(self) -> LocalNodeInfo: ...

    async def attach(
        self, container_id: str, network: str, addresses: Sequence[str], names: Sequence[str]
    ) -> NetworkAttachResponse:
        """Attach the container to `network` (a name or ID), or return its existing attachment.

        `addresses` are the requested IP addresses and `names` are the container's DNS names. Raises NotFound, Forbidden (not
        attachable, or address in use), InvalidArgument, Conflict (no free address) or Unavailable.
        """

    async def detach(self, container_id: str, network_id: str) -> None:
        """Release the attachment. Idempotent. Raises Unavailable."""
