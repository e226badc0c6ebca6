"""Balances service VIPs inside each client container's namespace, which preserves source addresses and makes hairpin traffic work.

A VIP is programmed in a namespace just before the container first resolves it. From then on, changes to that VIP reach the namespace
immediately. Other namespaces are updated in the background, using a small share of one core. Otherwise, starting a hundred tasks would
update every namespace a hundred times.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from common.aio.timeouts import wait_event
from worker.network.checks import NftTable
from worker.network.kernel import conntrack, namespaces, nft
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.nft import NftError
from worker.network.services import balance
from worker.network.services.balance import Destination, LoadBalancerFrontend

log = structlog.get_logger()

TABLE = "shoal_vip"
RETRY_DELAY = 2.0  # seconds after a failed update
_SLEEP_TO_WORK_RATIO = 9  # background updates sleep this many times as long as they work

BackendsByFrontend = Mapping[LoadBalancerFrontend, Destination]


class _SandboxVips(msgspec.Struct):
    """Holds a sandbox's VIP state. `applied` is None if unknown. `used` holds the VIPs that the sandbox has looked up in DNS."""

    path: Path
    networks: Sequence[str]
    applied: BackendsByFrontend | None
    has_table: bool = False
    failed: bool = False  # the last update failed, so the table must be rebuilt
    used: set[LoadBalancerFrontend] = msgspec.field(default_factory=set)
    lock: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)


class VipBalancer:
    def __init__(self, threads: NetnsThreadPool) -> None:
        self._threads = threads
        self._desired: Mapping[str, BackendsByFrontend] | None = None
        self._clients: dict[str, _SandboxVips] = {}
        self._stale = asyncio.Event()

    def add_sandbox(
        self, container_id: str, path: Path, networks: Sequence[str], *, fresh: bool, used: Iterable[str] = ()
    ) -> None:
        """Register a sandbox on the networks with these IDs.

        Unless the sandbox is `fresh`, its existing rules stay until `set_frontends` is called. `used` holds the VIPs that the sandbox
        has already looked up in DNS.
        """
        client = _SandboxVips(path, networks, {} if fresh else None, used={*map(balance.nft_vip_frontend, used)})
        self._clients[container_id] = client
        self._stale.set()

    def set_sandbox_networks(self, container_id: str, networks: Sequence[str]) -> None:
        if client := self._clients.get(container_id):
            client.networks = networks
            self._stale.set()

    def remove_sandbox(self, container_id: str) -> None:
        self._clients.pop(container_id, None)

    async def set_frontends(self, desired: Mapping[str, BackendsByFrontend]) -> None:
        """Apply the full set of frontends, by network. Return once every namespace that uses a changed frontend is updated."""
        if deleted := _all_frontends(self._desired or {}) - _all_frontends(desired):
            for client in self._clients.values():
                client.used -= deleted  # another service may get the address
        self._desired = desired
        self._stale.set()
        await self._sync_all([c for c in list(self._clients.values()) if self._is_urgent(c)])

    async def make_vips_reachable(self, container_id: str, addresses: Iterable[str]) -> None:
        """Make these VIPs reachable from the sandbox, and apply future changes to them immediately."""
        if client := self._clients.get(container_id):
            client.used |= {*map(balance.nft_vip_frontend, addresses)}
            if self._is_urgent(client):
                await self._sync_all([client])

    def sandbox_namespaces(self) -> list[tuple[str, Path]]:
        return [(id, client.path) for id, client in self._clients.items()]

    def desired_table(self, container_id: str, location: str) -> NftTable | None:
        """Return the sandbox's desired table, or None if it has no VIPs or an update is pending."""
        client = self._clients.get(container_id)
        if client is None or not client.applied or client.lock.locked() or self._is_stale(client):
            return None
        return NftTable(TABLE, _full_script(client.applied, TABLE), location)

    async def repair(self, container_id: str) -> None:
        if client := self._clients.get(container_id):
            client.has_table, client.applied = False, None
            await self._sync_all([client])

    async def run(self) -> None:
        """Update stale namespaces in the background and retry failed updates, forever."""
        while True:
            has_failures = any(client.failed for client in self._clients.values())
            await wait_event(RETRY_DELAY if has_failures else None, self._stale)
            self._stale.clear()
            for client in list(self._clients.values()):
                if self._is_stale(client):
                    started = time.monotonic()
                    await self._sync_all([client])
                    await asyncio.sleep((time.monotonic() - started) * _SLEEP_TO_WORK_RATIO)

    def _desired_backends(self, client: _SandboxVips, frontend: LoadBalancerFrontend) -> Destination | None:
        candidates = ((self._desired or {}).get(network, {}).get(frontend) for network in client.networks)
        return next((backends for backends in candidates if backends is not None), None)

    def _desired_frontends(self, client: _SandboxVips) -> BackendsByFrontend:
        merged: dict[LoadBalancerFrontend, Destination] = {}
        for network in client.networks:
            merged.update((self._desired or {}).get(network, {}))
        return merged

    def _is_stale(self, client: _SandboxVips) -> bool:
        return self._desired is not None and (client.failed or client.applied != self._desired_frontends(client))

    def _is_urgent(self, client: _SandboxVips) -> bool:
        applied = client.applied or {}
        return any(applied.get(front) != self._desired_backends(client, front) for front in client.used)

    async def _sync_all(self, clients: Sequence[_SandboxVips]) -> None:
        """Update the namespaces concurrently, since each update mostly waits for the kernel."""
        await asyncio.gather(*map(self._sync_sandbox, clients))

    async def _sync_sandbox(self, client: _SandboxVips) -> None:
        async with client.lock:
            if self._is_stale(client):
                desired = self._desired_frontends(client)
                try:
                    await self._apply(client, desired)
                except (NftError, OSError) as error:
                    if not client.failed:
                        log.warning("failed to update service VIPs", sandbox=client.path.name, error=str(error))
                        client.failed = True
                        self._stale.set()
                else:
                    client.applied, client.has_table, client.failed = desired, True, False

    async def _apply(self, client: _SandboxVips, desired: BackendsByFrontend) -> None:
        """Apply the difference. If that fails, for example because a privileged container changed its rules, rebuild the table."""
        before = client.applied or {}
        if client.failed or client.applied is None:
            change = None
        elif client.has_table:
            change = balance.nft_frontend_update_script(TABLE, before, desired)
        else:
            change = _full_script(desired, TABLE)

        removed = balance.removed_backend_addresses(before, desired)

        def update_namespace() -> None:
            _apply_or_rebuild(change, desired)
            conntrack.delete_conntrack_flows(removed)

        with suppress(FileNotFoundError):  # the sandbox was closed in the meantime
            await self._threads.run(partial(namespaces.run_in_netns, client.path, update_namespace))


def _all_frontends(by_network: Mapping[str, BackendsByFrontend]) -> set[LoadBalancerFrontend]:
    return {frontend for frontends in by_network.values() for frontend in frontends}


def _full_script(frontends: BackendsByFrontend, table: str) -> str:
    return balance.nft_vip_table_script(table) + balance.nft_frontend_update_script(table, {}, frontends)


def _apply_or_rebuild(change: str | None, desired: BackendsByFrontend) -> None:
    """Apply the script `change`. Rebuild the table if the script is None or fails."""
    if change is not None:
        with suppress(NftError):
            nft.apply_nft_script(change)
            return

    with closing(nft.NftContext()) as context:
        context.replace_nat_table(TABLE, partial(_full_script, desired))
