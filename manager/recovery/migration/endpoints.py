"""Serves `POST /shoal/v1/cluster/migrate`, which migrates the store, and `GET /shoal/v1/cluster/store`, which returns its location."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec
from aiohttp import web

from common.api import http
from common.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from common.model import Cluster, Node
from common.net.store_address import check_store_address
from common.net.store_api import MIGRATE_PATH, RAFT_LOCATION, STORE_LOCATION_PATH, StoreLocation
from common.settings import DaemonSettings
from manager.recovery.migration.store_location import migration_destination
from manager.state.lookup import node_name
from manager.store.base import StoreView
from manager.store.move import StoreLogRetired, StoreMigration
from manager.store.store import StateStore

RequireStoreAccess = Callable[[Node, StoreLocation], Awaitable[None]]


class MigrateStoreRequest(msgspec.Struct, frozen=True):
    store: str = ""
    prefix: str = ""


class StoreMigrationEndpoints:
    """Handles store migration requests. `location` is that of `store`, and `require_access` raises if a node cannot use an etcd."""

    def __init__(
        self,
        store: StateStore,
        settings: DaemonSettings,
        node_id: str,
        location: StoreLocation = RAFT_LOCATION,
        require_access: RequireStoreAccess | None = None,
    ) -> None:
        self._store = store
        self._settings = settings
        self._node_id = node_id
        self._location = location
        self._require_access = require_access

    def routes(self) -> list[web.RouteDef]:
        return [*self.peer_routes(), web.post(MIGRATE_PATH, self.migrate)]

    def peer_routes(self) -> list[web.RouteDef]:
        """Return the routes that other managers may call."""
        return [web.get(STORE_LOCATION_PATH, self.get_location)]

    async def get_location(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/store`: Reports where the cluster's state is stored."""
        if not self._store.view().count(Cluster):
            raise Unavailable("this manager has not loaded the cluster state yet: try again or use another manager")
        return http.json_response(self._location)

    async def migrate(self, request: web.Request) -> web.Response:
        """Start a migration and respond with the new `StoreLocation`. The managers switch to it shortly afterward.

        `POST /shoal/v1/cluster/migrate`: Moves the cluster's state to another store. Body:
        `{"store": "etcd://…", "prefix": "/shoal/prod"}` or `{"store": "raft"}`.
        """
        body = await http.read_json(request, MigrateStoreRequest)
        target = StoreLocation(body.store, "" if body.store == "raft" else body.prefix or self._settings.store_prefix)
        _validate_destination(target, self._location)
        await self._store.barrier()
        members = require_reachable_managers(self._store.view(), self._node_id)
        move = StoreMigration(
            store=target.store,
            prefix=target.prefix,
            token=secrets.token_hex(8),
            number=max(self._location.number, self._store.view().revision) + 1,
            members=members if target.store == "raft" else {},
        )
        if target.store == "raft":
            await self._store.commit_migration(move)
        else:
            await self._migrate_to_etcd(move)
        return http.json_response(StoreLocation(move.store, move.prefix, move.number))

    async def _migrate_to_etcd(self, move: StoreMigration) -> None:
        from manager.store.etcd.factory import create_etcd_client
        from manager.store.etcd.seeding import release_etcd_prefix, reserve_etcd_prefix

        async with create_etcd_client(self._settings, move.store) as client:
            await reserve_etcd_prefix(client, move.prefix, move.token)
            try:
                await self._check_other_managers(migration_destination(move))
            except (ShoalError, asyncio.CancelledError):
                await release_etcd_prefix(client, move.prefix, move.token)
                raise

            try:
                await self._store.commit_migration(move)
            # another migration won; other errors keep the prefix, as the entry may still commit
            except StoreLogRetired:
                await release_etcd_prefix(client, move.prefix, move.token)
                raise

    async def _check_other_managers(self, destination: StoreLocation) -> None:
        if self._require_access is None:
            return
        for node in [*self._store.view().all(Node)]:
            if node.spec.role == "manager" and node.id != self._node_id:
                # A manager that has just started may have no session yet. It retries until it can use the new store.
                with suppress(Unavailable):
                    await self._require_access(node, destination)


def require_reachable_managers(view: StoreView, node_id: str) -> dict[str, str]:
    """Return the address of every manager by ID. Raises Unavailable if one is unreachable, because it would miss the migration."""
    managers = [node for node in view.all(Node) if node.spec.role == "manager"]
    for node in managers:
        status = node.manager_status
        if node.id != node_id and (status is None or status.reachability != "reachable"):
            raise Unavailable(
                f"manager {node_name(node)} is unreachable: recover or demote it before migrating the store",
                ("node", node.id),
            )
    return {node.id: node.manager_status.addr if node.manager_status else "" for node in managers}


def _validate_destination(target: StoreLocation, current: StoreLocation) -> None:
    check_store_address(target.store, target.prefix)
    if "memory" in (target.store, current.store):
        raise InvalidArgument("the in-memory store is for tests only and does not support migration")
    if target.store == "raft" and current.store == "raft":
        raise Conflict("cluster state is already stored in Raft")
    if (target.store, target.prefix) == (current.store, current.prefix):
        raise Conflict(f"cluster state is already stored in {current.store} under {current.prefix}")
