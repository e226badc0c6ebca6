"""Attaches standalone containers to cluster networks, with addresses allocated by the control plane.

Attachments to local networks pass through unchanged. Task containers bypass this module, because their assignments include
addresses.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import msgspec
import structlog

from common.errors import NotFound, ShoalError, Unavailable
from common.model.container import EndpointIPAMConfig
from worker.network.assembly.cluster import ClusterNetworkManager
from worker.network.base import NetworkAttachmentRequest, NetworkControlPlane, NetworkSandboxSpec
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import container_dns_names
from worker.network.model.records import NetworkEndpoint

DETACH_RETRY_DELAY = 0.5  # seconds

log = structlog.get_logger()


class ClusterNetworkAttachments:
    """Tracks each container's attachments to cluster networks, from just before the request until the release."""

    def __init__(self, plane: NetworkControlPlane, catalog: NetworkCatalog, cluster: ClusterNetworkManager) -> None:
        self._control_plane = plane
        self._catalog = catalog
        self._cluster = cluster
        self._networks_by_container: dict[str, set[str]] = {}
        self._pending_detaches: set[tuple[str, str]] = set()  # (container ID, network ID) pairs to retry
        self._retry_needed = asyncio.Event()
        self._detach_lock = asyncio.Lock()

    def container_ids(self) -> list[str]:
        return list(self._networks_by_container)

    def network_ids(self) -> set[str]:
        return {network_id for ids in self._networks_by_container.values() for network_id in ids}

    def restore(self, container_id: str, network_ids: Iterable[str]) -> None:
        """Record attachments made by a previous daemon."""
        for network_id in network_ids:
            if (network := self._catalog.get(network_id)) is not None and network.cluster:
                self._networks_by_container.setdefault(container_id, set()).add(network_id)

    async def attach(self, spec: NetworkSandboxSpec, attachment: NetworkAttachmentRequest) -> NetworkAttachmentRequest:
        """Allocate addresses from the control plane, register the network, and return the request with the network ID and addresses.

        Raises NotFound, Forbidden (not attachable, or address in use), Conflict (no free address) or Unavailable. After a
        failure, call `detach` or `detach_all` to release anything that was allocated.
        """
        if self._is_local(attachment.network):
            return attachment
        async with self._detach_lock:  # a pending detach must not release the new attachment
            self._pending_detaches = {pair for pair in self._pending_detaches if pair[0] != spec.container_id}
        attached = self._networks_by_container.setdefault(spec.container_id, set())
        try:
            names = container_dns_names(spec, attachment.settings)
            response = await self._control_plane.attach(
                spec.container_id, attachment.network, _requested_addresses(attachment), names
            )
        except BaseException:
            self._remove_if_empty(spec.container_id)
            raise
        attached.add(response.network.id)
        await self._cluster.ensure_network(response.network)
        settings = msgspec.structs.replace(
            attachment.settings, ipam_config=_build_ipam_config(response.container.addresses)
        )
        return NetworkAttachmentRequest(network=response.network.id, settings=settings)

    async def publish_dns_names(self, spec: NetworkSandboxSpec, endpoints: Iterable[NetworkEndpoint]) -> None:
        """Publish the container's new DNS names. If the control plane is unreachable, other nodes keep the old names."""
        for endpoint in endpoints:
            if endpoint.network_id in self._networks_by_container.get(spec.container_id, ()):
                addresses = [text.partition("/")[0] for text in (endpoint.ipv4, endpoint.ipv6) if text]
                try:
                    await self._control_plane.attach(
                        spec.container_id, endpoint.network_id, addresses, endpoint.dns_names
                    )
                except ShoalError as error:
                    log.warning(
                        "failed to publish new container name to other nodes", container=spec.name, error=str(error)
                    )

    async def retry_failed_detaches(self) -> None:
        """Retry failed detaches forever. Until a detach succeeds, other nodes still resolve the removed container."""
        while True:
            await self._retry_needed.wait()
            self._retry_needed.clear()
            while self._pending_detaches:
                await asyncio.sleep(DETACH_RETRY_DELAY)
                async with self._detach_lock:
                    await self._retry_detaches()

    async def _retry_detaches(self) -> None:
        for pair in tuple(self._pending_detaches):
            try:
                await self._control_plane.detach(*pair)
            except Unavailable:
                return
            except ShoalError as error:
                log.warning("failed to release network address", container=pair[0], error=str(error))
            self._pending_detaches.discard(pair)

    async def detach(self, container_id: str, network_id: str) -> None:
        """Release an attachment. Idempotent. A failure is retried in the background, and the next session also reports the release."""
        if network_id not in self._networks_by_container.get(container_id, ()):
            return
        self._networks_by_container[container_id].discard(network_id)
        self._remove_if_empty(container_id)
        try:
            await self._control_plane.detach(container_id, network_id)
        except ShoalError as error:
            log.info("failed to release network address, will retry", container=container_id, error=str(error))
            self._pending_detaches.add((container_id, network_id))
            self._retry_needed.set()

    async def detach_all(self, container_id: str) -> None:
        for network_id in tuple(self._networks_by_container.get(container_id, ())):
            await self.detach(container_id, network_id)

    def _is_local(self, reference: str) -> bool:
        try:
            return not self._catalog.find(reference).cluster
        except NotFound:
            return False

    def _remove_if_empty(self, container_id: str) -> None:
        if not self._networks_by_container.get(container_id):
            self._networks_by_container.pop(container_id, None)


def _requested_addresses(attachment: NetworkAttachmentRequest) -> list[str]:
    config = attachment.settings.ipam_config or EndpointIPAMConfig()
    return [address for address in (config.ipv4_address, config.ipv6_address) if address]


def _build_ipam_config(addresses: Iterable[str]) -> EndpointIPAMConfig:
    plain = [address.partition("/")[0] for address in addresses]
    return EndpointIPAMConfig(
        ipv4_address=next((address for address in plain if ":" not in address), ""),
        ipv6_address=next((address for address in plain if ":" in address), ""),
    )
