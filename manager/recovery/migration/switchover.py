"""Runs the manager across store migrations. When a log ends, the manager seeds the new log and resumes serving from it."""

from __future__ import annotations

import asyncio
import shutil
import ssl
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

import msgspec
import structlog

from common.errors import ShoalError, Unavailable, leaf_exceptions
from common.identity import requests
from common.net.store_api import STORE_LOCATION_PATH, StoreLocation
from common.settings import DaemonSettings
from manager.recovery.migration.store_location import (
    cluster_store_location,
    load_store_record,
    migration_destination,
    save_store_location,
)
from manager.store.move import StoreMoved

log = structlog.get_logger()
QUERY_TIMEOUT = 3.0  # seconds for another manager to report its store
RETRY_DELAY = 1.0  # seconds between attempts to seed the new log
POLL_INTERVAL = 3.0  # seconds between rounds of polling the other managers


class StoreRedirect(Exception):
    """Signals that the manager must switch to another store, although its own log contains no migration entry."""

    def __init__(self, location: StoreLocation) -> None:
        super().__init__(f"cluster state is stored in {location.store}")
        self.location = location


async def serve_across_migrations(
    settings: DaemonSettings,
    node_id: str,
    serve: Callable[[], Awaitable[None]],
    log_keys: Sequence[bytes] = (),
) -> None:
    """Run `serve`, and restart it after each migration. Other errors propagate."""
    while True:
        try:
            await serve()
            return
        except (StoreMoved, StoreRedirect, BaseExceptionGroup) as error:
            reason = _find_migration_signal(error)
            if reason is None:
                raise
            _raise_if_cancelled(error)
            await _switch_store(settings, node_id, reason, log_keys)


async def poll_store_location(
    root: Path,
    current: StoreLocation,
    managers: Callable[[], Iterable[str]],
    context: ssl.SSLContext,
    is_orphaned: Callable[[], bool],
) -> None:
    """Poll the other managers (host:port) for the store's location while `is_orphaned()`. Raises StoreRedirect if it has changed.
    A manager is orphaned if it missed a migration, which leaves its Raft log without a leader, or if it is new and has not
    found the store yet.
    """
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        for address in managers() if is_orphaned() else ():
            location = await _fetch_location(address, context)
            if location is None:
                continue
            is_first_store = location.is_etcd and not current.is_etcd and load_store_record(root) is None
            if location.number > current.number or is_first_store:
                raise StoreRedirect(location)


async def query_store_location(managers: Iterable[str], context: ssl.SSLContext) -> StoreLocation | None:
    """Return the newest location that any of these managers reports."""
    locations = await asyncio.gather(*(_fetch_location(address, context) for address in managers))
    return max(filter(None, locations), key=lambda location: location.number, default=None)


async def _fetch_location(address: str, context: ssl.SSLContext) -> StoreLocation | None:
    try:
        async with asyncio.timeout(QUERY_TIMEOUT):
            response = await requests.call_manager_once("GET", address, STORE_LOCATION_PATH, context)
        return msgspec.json.decode(response, type=StoreLocation)
    except (ShoalError, TimeoutError, msgspec.DecodeError) as error:
        log.info("failed to get store location from manager", asked=address, error=str(error))
        return None


async def _switch_store(
    settings: DaemonSettings, node_id: str, reason: StoreMoved | StoreRedirect, log_keys: Sequence[bytes]
) -> None:
    """Seed the new log if necessary, record its location and delete the old log's files."""
    previous = cluster_store_location(settings)
    if isinstance(reason, StoreMoved):
        await _seed_new_log(settings, node_id, reason, log_keys)
    location = migration_destination(reason.move) if isinstance(reason, StoreMoved) else reason.location
    save_store_location(settings.root, location)
    if previous.store == "raft" and location.store != "raft":
        await asyncio.to_thread(shutil.rmtree, settings.root / "raft", ignore_errors=True)
    log.info("migrated cluster state", to=location.store, prefix=location.prefix)


async def _seed_new_log(settings: DaemonSettings, node_id: str, moved: StoreMoved, log_keys: Sequence[bytes]) -> None:
    move, state = moved.move, await asyncio.to_thread(moved.encode)
    if move.store == "raft":
        from manager.store.raft.seeding import seed_raft_log

        directory = Path(settings.root) / "raft"
        if node_id not in move.members:  # this node was promoted later, so it joins as a new manager
            await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)
            return None
        await asyncio.to_thread(
            seed_raft_log, directory, node_id, move.members, move.token, moved.index, state, log_keys
        )
        return None
    from manager.store.etcd.factory import create_etcd_client
    from manager.store.etcd.seeding import seed_etcd_log

    while True:
        try:
            async with create_etcd_client(settings, move.store) as client:
                return await seed_etcd_log(client, move.prefix, move.token, moved.index, state)
        except Unavailable as error:
            log.warning("failed to write cluster state to etcd, will retry", error=error.message)
            await asyncio.sleep(RETRY_DELAY)


def _raise_if_cancelled(error: BaseException) -> None:
    """Re-raise a cancellation that coincided with the end of the log, because a failing TaskGroup reports only its own errors."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError from error


def _find_migration_signal(error: BaseException) -> StoreMoved | StoreRedirect | None:
    return next((leaf for leaf in leaf_exceptions(error) if isinstance(leaf, StoreMoved | StoreRedirect)), None)
