"""Service VIPs: balanced in the namespace of each container that asks, so that source addresses and hairpins stay right.

A namespace learns of a VIP when its resolver first hands that VIP out, before the answer goes; from then on changes reach
it at once. All other namespaces follow in the background at a small share of one core: a hundred tasks that start
together would otherwise have each namespace changed a hundred times.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec
import structlog

from worker.network.checks import NftTable
from worker.network.kernel import conntrack, namespaces, nft
from worker.network.kernel.namespaces import NamespaceThreads
from worker.network.kernel.nft import NftError
from worker.network.services import balance
from worker.network.services.balance import Backends, Frontend

log = structlog.get_logger()

TABLE = "shoal_vip"
_SLEEP_TO_WORK_RATIO = 9  # the background rests this many times as long as it works

BackendsByFrontend = Mapping[Frontend, Backends]


class _SandboxVips(msgspec.Struct):
    """One sandbox: what its namespace has (None: not known), whether it has the table at all, which fronts it uses."""

    path: Path
    networks: Sequence[str]
    shown: BackendsByFrontend | None
    has_table: bool = False
    used: set[Frontend] = msgspec.field(default_factory=set)
    lock: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)


class VipBalancer:
    def __init__(self, threads: NamespaceThreads) -> None:
        self._threads = threads
        self._desired: Mapping[str, BackendsByFrontend] | None = None
        self._clients: dict[str, _SandboxVips] = {}
        self._stale = asyncio.Event()

    def add_sandbox(
        self, container_id: str, path: Path, networks: Sequence[str], *, fresh: bool, used: Iterable[str] = ()
    ) -> None:
        """`networks`: ids of the sandbox's networks. What one that is not `fresh` has stays until `program` is called; `used`
        are the addresses that its resolver has handed out."""
        client = _SandboxVips(path, networks, {} if fresh else None, used={*map(balance.vip_frontend, used)})
        self._clients[container_id] = client
        self._stale.set()

    def set_sandbox_networks(self, container_id: str, networks: Sequence[str]) -> None:
        if client := self._clients.get(container_id):
            client.networks = networks
            self._stale.set()

    def remove_sandbox(self, container_id: str) -> None:
        self._clients.pop(container_id, None)

    async def set_frontends(self, wanted: Mapping[str, BackendsByFrontend]) -> None:
        """Fronts by network, all of them. Namespaces that use a changed front have it when this returns."""
        self._desired = wanted
        self._stale.set()
        await self._sync_all([c for c in list(self._clients.values()) if self._is_urgent(c)])

    async def activate(self, container_id: str, addresses: Iterable[str]) -> None:
        """Return once the sandbox reaches these addresses; changes of them come to it at once from now on."""
        if client := self._clients.get(container_id):
            client.used |= {*map(balance.vip_frontend, addresses)}
            if self._is_urgent(client):
                await self._sync_all([client])

    def sandbox_namespaces(self) -> list[tuple[str, Path]]:
        """(container's id, its namespace) of all sandboxes."""
        return [(id, client.path) for id, client in self._clients.items()]

    def desired_table(self, container_id: str, place: str) -> NftTable | None:
        """What the sandbox's table should be; None where it is only coming to that."""
        client = self._clients.get(container_id)
        if client is None or not client.shown or client.lock.locked() or self._is_stale(client):
            return None
        return NftTable(TABLE, _full_script(client.shown), place)

    async def repair(self, container_id: str) -> None:
        """Make the sandbox's table anew, whatever happened to it."""
        if client := self._clients.get(container_id):
            client.has_table, client.shown = False, None
            await self._sync_all([client])

    async def run(self) -> None:
        """Bring the namespaces that nobody waits for up to date, for ever."""
        while True:
            await self._stale.wait()
            self._stale.clear()
            for client in list(self._clients.values()):
                if self._is_stale(client):
                    began = time.monotonic()
                    await self._sync_all([client])
                    await asyncio.sleep((time.monotonic() - began) * _SLEEP_TO_WORK_RATIO)

    def _desired_backends(self, client: _SandboxVips, front: Frontend) -> Backends | None:
        found = ((self._desired or {}).get(network, {}).get(front) for network in client.networks)
        return next((backends for backends in found if backends is not None), None)

    def _desired_frontends(self, client: _SandboxVips) -> BackendsByFrontend:
        merged: dict[Frontend, Backends] = {}
        for network in client.networks:
            merged.update((self._desired or {}).get(network, {}))
        return merged

    def _is_stale(self, client: _SandboxVips) -> bool:
        return self._desired is not None and client.shown != self._desired_frontends(client)

    def _is_urgent(self, client: _SandboxVips) -> bool:
        shown = client.shown or {}
        return any(shown.get(front) != self._desired_backends(client, front) for front in client.used)

    async def _sync_all(self, clients: Sequence[_SandboxVips]) -> None:
        """Together: most of the time of each goes by in waiting for the kernel."""
        await asyncio.gather(*map(self._sync_sandbox, clients))

    async def _sync_sandbox(self, client: _SandboxVips) -> None:
        async with client.lock:
            if self._is_stale(client):
                wanted = self._desired_frontends(client)
                await self._apply(client, wanted)
                client.shown, client.has_table = wanted, True

    async def _apply(self, client: _SandboxVips, wanted: BackendsByFrontend) -> None:
        """By the difference; where that fails (privileged containers may have changed their own rules) from scratch."""
        before = client.shown or {}
        rebuild = balance.recreate_script(TABLE, _full_script(wanted))
        fresh = _full_script(wanted) if client.shown is not None else rebuild
        change = balance.update_script(TABLE, before, wanted) if client.has_table else fresh
        gone = balance.removed_addresses(before, wanted)
        try:
            await self._threads.run(
                partial(namespaces.run_in, client.path, partial(_apply_or_rebuild, change, rebuild, gone))
            )
        except FileNotFoundError:
            pass  # closed meanwhile
        except (NftError, OSError) as error:
            log.warning("service addresses could not be set", sandbox=client.path.name, error=str(error))


def _full_script(fronts: BackendsByFrontend) -> str:
    return balance.vip_table_script(TABLE) + balance.update_script(TABLE, {}, fronts)


def _apply_or_rebuild(change: str, rebuild: str, gone: set[str]) -> None:
    try:
        nft.apply_script(change)
    except NftError:
        nft.apply_script(rebuild)
    conntrack.delete_flows(gone)
