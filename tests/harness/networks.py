"""Runs a node's networking on an isolated host, with bare sandboxes instead of containers."""

import os
import shutil
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from ipaddress import ip_interface, ip_network
from pathlib import Path

from common.errors import NotFound
from common.ids import random_hex_id, random_object_id
from common.model import AttachedContainer, Network, NetworkSpec
from common.model.container import EndpointIPAMConfig, EndpointSettings
from common.model.network import IPAM, IPAMPool
from common.protocol.attachment_api import NetworkAttachResponse
from common.protocol.wire import Peer
from common.settings import DaemonSettings
from tests.harness.machine import run_in_netns
from tests.harness.netns import Host, host
from worker.host.events import EventBus
from worker.network.assembly.networks import LocalNetworkManager
from worker.network.base import LocalNodeInfo, NetworkAttachmentRequest, NetworkSandbox, NetworkSandboxSpec, PortMapping
from worker.network.kernel.nft import apply_nft_script


class FakeControlPlane:
    """Allocates addresses from .100 upward on the networks in `networks`."""

    def __init__(self) -> None:
        self.networks: dict[str, Network] = {}
        self.attached_containers: dict[tuple[str, str], AttachedContainer] = {}
        self.last_host_number = 99
        self.node_info = LocalNodeInfo()

    def local_node(self) -> LocalNodeInfo:
        return self.node_info

    async def attach(
        self, container_id: str, network: str, addresses: Sequence[str], names: Sequence[str]
    ) -> NetworkAttachResponse:
        if network not in self.networks:
            raise NotFound(f"network {network} not found")
        target = self.networks[network]
        self.last_host_number += 1
        subnet = ip_network(target.ipam.config[0].subnet)
        cidrs = [f"{address}/{subnet.prefixlen}" for address in addresses or [str(subnet[self.last_host_number])]]
        container = AttachedContainer(container_id=container_id, network_id=target.id, addresses=cidrs, names=[*names])
        self.attached_containers[container_id, target.id] = container
        return NetworkAttachResponse(network=target, container=container)

    async def detach(self, container_id: str, network_id: str) -> None:
        self.attached_containers.pop((container_id, network_id), None)


class NetworkTestbed:
    """Holds an isolated host and its networks. `restart()` replaces `networks`."""

    def __init__(self, host: Host, settings: DaemonSettings) -> None:
        self.host = host
        self.settings = settings
        self.events = EventBus()
        self.control_plane = FakeControlPlane()
        self.networks = LocalNetworkManager(settings, self.events, self.control_plane)

    async def start(self, running: Sequence[str] = ()) -> None:
        await self.networks.start_up()
        await self.networks.recover(running)

    async def restart(self, running: Sequence[str]) -> None:
        """Simulate a daemon restart on the existing state."""
        await self.networks.shut_down()
        await self.restart_after_shutdown(running)

    async def restart_after_shutdown(self, running: Sequence[str]) -> None:
        """Simulate a daemon restart after the caller has shut down the previous instance."""
        self.networks = LocalNetworkManager(self.settings, self.events, self.control_plane)
        await self.start(running)

    async def open(
        self, name: str, *networks: str | NetworkAttachmentRequest, ports: Sequence[PortMapping] = (), **options: object
    ) -> NetworkSandbox:
        attachments = tuple(
            NetworkAttachmentRequest(network=n) if isinstance(n, str) else n for n in networks or ("bridge",)
        )
        spec = NetworkSandboxSpec(
            container_id=random_hex_id(),
            name=name,
            hostname=f"host-{name}",
            attachments=attachments,
            ports=tuple(ports),
            **options,  # type: ignore[arg-type]
        )
        return await self.networks.open_sandbox(spec)

    def leftovers(self) -> list[str]:
        """Return the links, namespaces and state files that containers and networks left behind."""
        links = run_in_netns(self.host.inside, socket.if_nameindex)
        leftovers = [n for _, n in links if n not in ("lo", "eth0", self.settings.bridge_name)]
        for directory in ("netns", "network/sandboxes", "network/containers"):
            leftovers += os.listdir(self.settings.state / directory)
        return leftovers

    def rules(self) -> str:
        return run_in_netns(self.host.inside, lambda: apply_nft_script("list ruleset"))


@asynccontextmanager
async def network_testbed(*, dns: Sequence[str] = (), dev: bool = False) -> AsyncIterator[NetworkTestbed]:
    directory = Path("/dev/shm") / f"shoal-net-{os.urandom(3).hex()}"
    directory.mkdir()
    with host() as test_host:
        testbed = NetworkTestbed(
            test_host, DaemonSettings(root=directory / "root", state=directory / "state", dns=list(dns), dev=dev)
        )
        try:
            await testbed.start()
            yield testbed
        finally:
            for record in testbed.settings.state.glob("netns/*"):
                await testbed.networks.close_sandbox(record.name)
            await testbed.networks.remove_unused(set)  # otherwise an encrypted network's helper process would leak
            await testbed.networks.shut_down()
            shutil.rmtree(directory)


def make_overlay(name: str = "app", pool: str = "", **options: str) -> Network:
    """Return an overlay network. It is dual-stack unless `pool` specifies a single subnet."""
    pools = [IPAMPool(subnet="10.50.0.0/24", gateway="10.50.0.1"), IPAMPool(subnet="fd50::/64", gateway="fd50::1")]
    pools = [IPAMPool(subnet=pool, gateway=str(ip_network(pool)[1]))] if pool else pools
    spec = NetworkSpec(name=name, driver="overlay", attachable=True, options=options)
    return Network(id=random_object_id(), spec=spec, ipam=IPAM(config=pools), vni=77)


def make_peer(network: Network, host: str, *addresses: str, node: str = "other") -> Peer:
    return Peer(network_id=network.id, node_id=node, host=host, port=4790, addresses=[*addresses])


def tcp(container_port: int, host_port: int = 0, host_ip: str = "") -> PortMapping:
    return PortMapping(protocol="tcp", container_port=container_port, host_port=host_port, host_ip=host_ip)


def address(sandbox: NetworkSandbox, network: str = "bridge") -> str:
    return sandbox.endpoints[network].ip_address


def address6(sandbox: NetworkSandbox, network: str) -> str:
    return sandbox.endpoints[network].global_ipv6_address


def static_attachment(network: str, ipv4: str = "", **settings: object) -> NetworkAttachmentRequest:
    """Return an attachment, with a static address if `ipv4` is given."""
    config = EndpointIPAMConfig(ipv4_address=ipv4) if ipv4 else None
    return NetworkAttachmentRequest(network=network, settings=EndpointSettings(ipam_config=config, **settings))  # type: ignore[arg-type]


def spec_with_subnet(name: str, cidr: str, **options: object) -> NetworkSpec:
    """Return the spec of a network with a user-defined subnet."""
    assert ip_interface(cidr)
    ipam = IPAM(config=[IPAMPool(subnet=cidr)])
    return NetworkSpec(name=name, ipam=ipam, **options)  # type: ignore[arg-type]
