"""Records the store's location after a migration. The file is next to the node's identity, and overrides the settings."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.fs.durable import write_file_atomically
from common.net.store_address import ETCD_SCHEME
from common.settings import DaemonSettings
from manager.store.move import StoreMigration

LOCATION_FILE = Path("swarm") / "store"


class StoreLocation(msgspec.Struct, frozen=True):
    """Identifies a store by its `store` setting and, for etcd, its `prefix`. `number` increases with each migration."""

    store: str
    prefix: str = ""
    number: int = 0


def cluster_store_location(settings: DaemonSettings) -> StoreLocation:
    path = settings.root / LOCATION_FILE
    if not path.exists():
        return StoreLocation(settings.store, settings.store_prefix if settings.store.startswith(ETCD_SCHEME) else "")
    return msgspec.json.decode(path.read_bytes(), type=StoreLocation)


def with_cluster_store_location(settings: DaemonSettings) -> DaemonSettings:
    location = cluster_store_location(settings)
    return replace(settings, store=location.store, store_prefix=location.prefix or settings.store_prefix)


def migration_destination(move: StoreMigration) -> StoreLocation:
    return StoreLocation(move.store, move.prefix, move.number)


def save_store_location(root: Path, location: StoreLocation) -> None:
    path = root / LOCATION_FILE
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_file_atomically(path, msgspec.json.encode(location))
