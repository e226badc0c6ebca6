"""Guests: users' containers on the cluster's networks. Their places there are the control plane's to give.

Networks of this node pass through unchanged, and tasks' containers never come here: their assignments have it all.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import msgspec
import structlog

from common.errors import NotFound, ShoalError, Unavailable
from common.model.container import EndpointIPAMConfig
from worker.network.assembly.cluster import ClusterNetworkManager
from worker.network.base import Attachment, ControlPlane, SandboxSpec
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import container_dns_names
from worker.network.model.records import Endpoint

DETACH_RETRY_DELAY = 0.5  # seconds until a place is given back that no manager took back

log = structlog.get_logger()


class ClusterAttachments:
    """Keeps which container holds places on which networks, from before they are asked for until they are given back."""

    def __init__(self, plane: ControlPlane, catalog: NetworkCatalog, cluster: ClusterNetworkManager) -> None:
        self._control_plane = plane
        self._catalog = catalog
        self._cluster = cluster
        self._networks_by_container: dict[str, set[str]] = {}
        self._pending_detaches: set[tuple[str, str]] = (
            set()
        )  # (container's id, network's) of places that no manager took back yet
        self._retry_needed = asyncio.Event()
        self._detach_lock = asyncio.Lock()

    def container_ids(self) -> list[str]:
        return list(self._networks_by_container)

    def network_ids(self) -> set[str]:
        return {network_id for held in self._networks_by_container.values() for network_id in held}

    def restore(self, container_id: str, network_ids: Iterable[str]) -> None:
        """Places of an earlier daemon."""
        for network_id in network_ids:
            if (network := self._catalog.get(network_id)) is not None and network.cluster:
                self._networks_by_container.setdefault(container_id, set()).add(network_id)

    async def attach(self, spec: SandboxSpec, wish: Attachment) -> Attachment:
        """The container's wish with the network's id and the addresses that the control plane gave, and the network known here.

        Raises NotFound, Forbidden (not attachable, address in use), Conflict (no address is free), Unavailable. What it
        holds then is given back by `leave` or `leave_all`.
        """
        if self._is_local(wish.network):
            return wish
        async with self._detach_lock:  # what is owed is an earlier place, not the one that comes now
            self._pending_detaches = {owed for owed in self._pending_detaches if owed[0] != spec.container_id}
        held = self._networks_by_container.setdefault(spec.container_id, set())
        try:
            names = container_dns_names(spec, wish.settings)
            place = await self._control_plane.attach(spec.container_id, wish.network, _requested_addresses(wish), names)
        except BaseException:
            self._remove_if_empty(spec.container_id)
            raise
        held.add(place.network.id)
        await self._cluster.ensure_network(place.network)
        settings = msgspec.structs.replace(wish.settings, ipam_config=_build_ipam_config(place.guest.addresses))
        return Attachment(network=place.network.id, settings=settings)

    async def rename(self, spec: SandboxSpec, endpoints: Iterable[Endpoint]) -> None:
        """Tell the other nodes the container's new names. Where the control plane does not hear it now, the old ones stay there."""
        for endpoint in endpoints:
            if endpoint.network_id in self._networks_by_container.get(spec.container_id, ()):
                addresses = [text.partition("/")[0] for text in (endpoint.ipv4, endpoint.ipv6) if text]
                try:
                    await self._control_plane.attach(
                        spec.container_id, endpoint.network_id, addresses, endpoint.dns_names
                    )
                except ShoalError as error:
                    log.warning("other nodes keep a container's old name", container=spec.name, error=str(error))

    async def run(self) -> None:
        """Give back what no manager took back, for ever: until then other nodes tell of a container that is gone."""
        while True:
            await self._retry_needed.wait()
            self._retry_needed.clear()
            while self._pending_detaches:
                await asyncio.sleep(DETACH_RETRY_DELAY)
                async with self._detach_lock:
                    await self._retry_detaches()

    async def _retry_detaches(self) -> None:
        for owed in tuple(self._pending_detaches):
            try:
                await self._control_plane.detach(*owed)
            except Unavailable:
                return
            except ShoalError as error:
                log.warning("an address on a network could not be released", container=owed[0], error=str(error))
            self._pending_detaches.discard(owed)

    async def detach(self, container_id: str, network_id: str) -> None:
        """Idempotent. Where the control plane does not hear it now, it is told again, and by the next session."""
        if network_id not in self._networks_by_container.get(container_id, ()):
            return
        self._networks_by_container[container_id].discard(network_id)
        self._remove_if_empty(container_id)
        try:
            await self._control_plane.detach(container_id, network_id)
        except ShoalError as error:
            log.info("an address on a network is released later", container=container_id, error=str(error))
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


def _requested_addresses(wish: Attachment) -> list[str]:
    config = wish.settings.ipam_config or EndpointIPAMConfig()
    return [address for address in (config.ipv4_address, config.ipv6_address) if address]


def _build_ipam_config(addresses: Iterable[str]) -> EndpointIPAMConfig:
    plain = [address.partition("/")[0] for address in addresses]
    return EndpointIPAMConfig(
        ipv4_address=next((address for address in plain if ":" not in address), ""),
        ipv6_address=next((address for address in plain if ":" in address), ""),
    )
