"""Reads and writes the record of which store holds this node's state. selection.py decides what it contains at startup."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from common.errors import Unavailable
from common.fs.durable import write_file_atomically
from common.net.store_address import ETCD_SCHEME
from common.net.store_api import StoreLocation
from common.settings import DaemonSettings
from manager.store.base import Store
from manager.store.move import StoreMigration

log = structlog.get_logger()
LOCATION_FILE = Path("swarm") / "store"
REVISION_SAVE_INTERVAL = 5.0  # seconds


class StoreRecord(StoreLocation, frozen=True):
    """Adds the latest revision that this node has seen in etcd, which tells the current state from an older copy."""

    revision: int = 0

    @property
    def location(self) -> StoreLocation:
        return StoreLocation(self.store, self.prefix, self.number)


def load_store_record(root: Path) -> StoreRecord | None:
    path = root / LOCATION_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=StoreRecord)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise Unavailable(f"{path} is corrupt ({error}): name the store in the settings, and delete the file") from None


def save_store_location(root: Path, location: StoreLocation, revision: int = 0) -> None:
    record = StoreRecord(location.store, location.prefix, location.number, revision)
    if record == load_store_record(root):
        return
    path = root / LOCATION_FILE
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_file_atomically(path, msgspec.json.encode(record))


async def record_open_store(root: Path, location: StoreLocation, store: Store) -> None:
    """Record a store that holds this node's state. A full disk does not stop the manager."""
    if location.store == "memory":
        return
    revision = store.view().revision if location.is_etcd else 0

    def save() -> None:
        try:
            save_store_location(root, location, revision)
        except OSError as error:
            log.warning("failed to record the store's location", error=str(error))

    saving = asyncio.get_running_loop().run_in_executor(None, save)
    try:
        await asyncio.shield(saving)
    finally:
        await saving  # a late write would undo the record of a migration


async def keep_revision_recorded(root: Path, location: StoreLocation, store: Store) -> None:
    try:
        while True:
            await asyncio.sleep(REVISION_SAVE_INTERVAL)
            await record_open_store(root, location, store)
    finally:
        await record_open_store(root, location, store)


def configured_store_location(settings: DaemonSettings) -> StoreLocation:
    return StoreLocation(settings.store, settings.store_prefix if settings.store.startswith(ETCD_SCHEME) else "")


def cluster_store_location(settings: DaemonSettings) -> StoreLocation:
    """Return the recorded location or, until there is one, the configured one."""
    record = load_store_record(settings.root)
    return record.location if record else configured_store_location(settings)


def with_store_location(settings: DaemonSettings, location: StoreLocation) -> DaemonSettings:
    return replace(settings, store=location.store, store_prefix=location.prefix or settings.store_prefix)


def migration_destination(move: StoreMigration) -> StoreLocation:
    return StoreLocation(move.store, move.prefix, move.number)
