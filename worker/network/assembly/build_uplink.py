"""Gives a build step the outbound access of a service: the uplink's MTU, IPv6 and the host's resolver.

The step stays on its IPv4 bridge, whose other containers must not be affected. The MTU is therefore set on the step's default
routes, and IPv6 comes from a second network. The host is inspected for each new sandbox.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

import structlog
from msgspec.structs import replace

from common.errors import ShoalError
from common.model import NetworkSpec
from common.model.network import IPV6_RELAY_LABEL
from worker.network.base import NetworkAttachmentRequest, NetworkSandboxSpec
from worker.network.kernel import links
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.options import BRIDGE_MTU, ICC
from worker.network.names.etc import ContainerEtcFiles
from worker.network.names.files import is_loopback

# Confined builds use this network too, so its sandboxes must not reach each other.
IPV6_BUILD_NETWORK = NetworkSpec(
    name="shoal-builds-ipv6",
    driver="bridge",
    scope="local",
    enable_ipv4=False,
    enable_ipv6=True,
    options={ICC: "false"},
)

log = structlog.get_logger()


@dataclass(eq=False)
class BuildUplink:
    catalog: NetworkCatalog
    etc: ContainerEtcFiles
    threads: NetnsThreadPool
    create_network: Callable[[NetworkSpec], Awaitable[str]]
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def adapt_sandbox(self, spec: NetworkSandboxSpec) -> NetworkSandboxSpec:
        """Return `spec` with what it needs to connect out from this host."""
        mtus = await self.threads.run(links.uplink_mtus)
        servers = self.etc.effective_resolv_conf(spec).servers
        spec = replace(spec, route_mtu=min([BRIDGE_MTU, *mtus.values()]), embedded_dns=any(map(is_loopback, servers)))
        if not self._needs_ipv6(mtus.keys()):
            return spec

        try:
            network_id = await self._ensure_ipv6_network()
        except (ShoalError, OSError) as error:
            log.warning("failed to create the IPv6 network for builds, continuing with IPv4", error=str(error))
            return spec
        return replace(spec, attachments=(*spec.attachments, NetworkAttachmentRequest(network=network_id)))

    def _needs_ipv6(self, uplink_versions: Collection[int]) -> bool:
        """Return whether services have IPv6, or the host has nothing else. On other hosts, IPv6 forwarding stays off."""
        if set(uplink_versions) == {6}:
            return True
        return any(_implies_ipv6_services(network) for network in self.catalog if network.cluster)

    async def _ensure_ipv6_network(self) -> str:
        async with self._lock:
            for network in self.catalog:
                if network.name == IPV6_BUILD_NETWORK.name and not network.cluster and not network.removing:
                    return network.id
            return await self.create_network(IPV6_BUILD_NETWORK)


def _implies_ipv6_services(network: LiveNetwork) -> bool:
    spec = network.model.spec
    if spec.ingress and IPV6_RELAY_LABEL in spec.labels:  # it keeps only IPv4 if it was in use before `cluster create`
        return True
    return network.has_ipv6 and not spec.internal
