"""Stores this node's replicas of other nodes' volumes.

    volumes/.copies/<volume>/data/        the replica, as a plain directory
    volumes/.copies/<volume>/copy.json    snapshot metadata; the replica is incomplete and unusable without it
    volumes/.copies/<volume>/run-<id>/    segments of the next sync, complete once commit.json exists

Updates are crash-atomic: a sync is fully on disk before any of it is applied, and is replayed after a crash. The initial sync has
no previous snapshot to protect, so its segments are applied as they arrive.
"""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from datetime import datetime
from pathlib import Path

import msgspec
import structlog

from common.errors import Conflict, NoSpace, ShoalError, Unavailable
from common.fs.durable import write_all, write_file
from common.ids import hex_id
from worker.host.locks import KeyedLocks
from worker.images.diff import disk_usage
from worker.images.layout import remove_tree, translate_disk_full
from worker.images.p2p.partial_blob import run_in_thread_shielded
from worker.runtime.syscalls import syncfs
from worker.storage.replication.child_client import run_child_job, start_scanner
from worker.storage.replication.steps import require_free_space
from worker.volumes.epoch_record import TRANSITION_DIR

_DATA_DIR, _METADATA_FILE, _SYNC_DIR_PREFIX, _COMMIT_FILE = "data", "copy.json", "run-", "commit.json"

log = structlog.get_logger()


class ReplicaMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies the snapshot that a replica holds.

    `id` is the snapshot ID chosen by the primary, `number` is the primary's epoch, `taken` is the snapshot time, and `labels` are
    the volume's labels.
    """

    id: str
    number: int
    taken: datetime
    size: int = 0
    labels: dict[str, str] = {}


class SyncCommit(msgspec.Struct, frozen=True, kw_only=True):
    """Completes a sync. `kept` describes the new snapshot, and `passes` lists the number of each pass's last segment."""

    kept: ReplicaMetadata
    passes: list[int]


class ReplicaStore:
    """Manages the replicas on disk. `former` returns a directory with older data that can seed a volume's replica, if any."""

    def __init__(self, folder: Path, former: Callable[[str], Path | None] = lambda name: None) -> None:
        self._directory = folder
        self._find_seed_data = former
        self._replicas: dict[str, ReplicaMetadata | None] = {}
        self._open_for_sync: set[str] = set()  # replicas whose state the primary has queried; only these accept a sync
        self.locks = KeyedLocks()  # serialize work on each replica

    async def load(self) -> None:
        for place in [*self._directory.iterdir()] if self._directory.exists() else ():
            if place.name.startswith("."):
                await remove_tree(place)
                continue
            if (moved := place / TRANSITION_DIR / "_data").exists():  # crashed during a promotion or demotion
                moved.rename(place / _DATA_DIR)
            await remove_tree(place / TRANSITION_DIR)
            if (place / _DATA_DIR).exists():
                self._replicas[place.name] = _read_metadata(place / _METADATA_FILE)
                await remove_tree(*(run for run in self._sync_dirs(place.name) if not (run / _COMMIT_FILE).exists()))
            else:
                await remove_tree(place)

    def get_all(self) -> dict[str, ReplicaMetadata | None]:
        """Return the metadata of all replicas by volume name, with None for incomplete ones."""
        return {**self._replicas}

    def get(self, name: str) -> ReplicaMetadata | None:
        return self._replicas.get(name)

    async def recover(self, name: str) -> ReplicaMetadata | None:
        """Replay or discard interrupted syncs, and return the replica's metadata.

        The caller must hold the volume's lock, for this method and for all that follow.
        """
        for run in self._sync_dirs(name):
            if (run / _COMMIT_FILE).exists():
                await self._apply_sync(name, run)
            else:
                await remove_tree(run)
        return self.get(name)

    async def prepare_for_sync(self, name: str) -> ReplicaMetadata | None:
        """Recover the replica and allow a new sync. If the replay fails, mark the replica incomplete so that the primary rebuilds it."""
        self._open_for_sync.add(name)
        try:
            return await self.recover(name)
        except NoSpace:
            raise
        except ShoalError as error:
            log.warning("a copy begins anew", volume=name, error=str(error))
            (self._ensure_replica_dir(name) / _METADATA_FILE).unlink(missing_ok=True)
            self._replicas[name] = None
            await remove_tree(*self._sync_dirs(name))
            return None

    async def stream_manifest(self, name: str, key: bytes) -> AsyncGenerator[bytes, None]:
        """Scan the replica, even an incomplete one, and yield its manifest in chunks."""
        await self.recover(name)
        if name not in self._replicas:
            await self._seed_replica(name)
        place = self._ensure_replica_dir(name)
        room, listing = place / "room", place / "list"
        await remove_tree(room)
        room.mkdir()
        async with start_scanner(place / _DATA_DIR, None, (), room, key, lambda part: None, timeless=True) as look:
            await look.start_pass(listing)
            await look.finish_pass()
        await remove_tree(room)
        with listing.open("rb") as file:
            while chunk := await asyncio.to_thread(file.read, 1 << 20):
                yield chunk
        listing.unlink()

    async def _seed_replica(self, name: str) -> None:
        """Seed a new replica from older local data, if it exists and fits on the disk, so that only the difference is transferred."""
        data, former = self._ensure_replica_dir(name) / _DATA_DIR, self._find_seed_data(name)
        if former is None:
            return
        try:
            require_free_space(data, await asyncio.to_thread(disk_usage, former))
        except NoSpace:
            return
        process = await asyncio.create_subprocess_exec(
            "setpriv",
            "--pdeathsig",
            "KILL",
            "cp",
            "-a",
            "--reflink=auto",
            "--",
            f"{former}/.",
            f"{data}/",
            stderr=DEVNULL,
        )
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()

    async def add_segment(self, name: str, run: str, number: int, size: int, chunks: AsyncIterator[bytes]) -> None:
        """Store a segment, or apply it immediately during the initial sync. Raises NoSpace."""
        place = self._ensure_replica_dir(name)
        folder = place / f"{_SYNC_DIR_PREFIX}{run}"
        if not folder.exists():
            if number > 1 or name not in self._open_for_sync:
                raise _interrupted_sync_error(name)
            await self.recover(name)
            folder.mkdir(mode=0o700)
        part = folder / str(number)
        with translate_disk_full(f"a copy of volume {name}"):
            require_free_space(place, size)
            await _receive_file(part, size, chunks)
        if self.get(name) is None:
            await run_child_job("take", folder=str(place / _DATA_DIR), part=str(part))
            part.unlink()

    async def commit(self, name: str, run: str, commit: SyncCommit) -> None:
        """Apply a fully received sync. Raises NoSpace before modifying the replica."""
        place = self._ensure_replica_dir(name)
        folder = place / f"{_SYNC_DIR_PREFIX}{run}"
        if name not in self._open_for_sync or (commit.passes and commit.passes[-1] and not folder.exists()):
            raise _interrupted_sync_error(name)
        with translate_disk_full(f"a copy of volume {name}"):
            if self.get(name) is None:
                await asyncio.to_thread(_sync_filesystem, place / _DATA_DIR)
                self._save_metadata(name, commit.kept)
                await remove_tree(folder)
                return
            if not commit.passes or not commit.passes[-1]:
                self._save_metadata(name, commit.kept, durable=commit.kept.id != self._snapshot_id(name))
                return
            require_free_space(place, sum(part.stat().st_size for part in folder.iterdir()))
            await asyncio.to_thread(_sync_filesystem, folder)
            write_file(folder / _COMMIT_FILE, msgspec.json.encode(commit))
            await self._apply_sync(name, folder)

    async def _apply_sync(self, name: str, run: Path) -> None:
        commit = msgspec.json.decode((run / _COMMIT_FILE).read_bytes(), type=SyncCommit)
        if self.get(name) != commit.kept:
            await run_child_job(
                "apply", folder=str(self._ensure_replica_dir(name) / _DATA_DIR), parts=str(run), passes=commit.passes
            )
            self._save_metadata(name, commit.kept)
        await remove_tree(run)

    def _snapshot_id(self, name: str) -> str:
        kept = self.get(name)
        return kept.id if kept else ""

    def _save_metadata(self, name: str, kept: ReplicaMetadata, *, durable: bool = True) -> None:
        write_file(self._ensure_replica_dir(name) / _METADATA_FILE, msgspec.json.encode(kept), durable=durable)
        self._replicas[name] = kept

    async def adopt_volume(self, name: str, kept: ReplicaMetadata, move: Callable[[Path], Awaitable[None]]) -> None:
        """Turn a demoted volume into a replica. `move` moves the volume's directory to the given path.

        If a replica already exists, it is kept and the volume's data is discarded, because the primary computes its changes
        against that replica.
        """
        is_known = name in self._replicas
        place = self._directory / (f".{hex_id()[:16]}" if is_known else name)
        place.mkdir(mode=0o700, parents=True, exist_ok=True)
        await move(place / TRANSITION_DIR)
        if is_known:
            await remove_tree(place)
            return
        write_file(place / _METADATA_FILE, msgspec.json.encode(kept))
        os.rename(place / TRANSITION_DIR / "_data", place / _DATA_DIR)
        self._replicas[name] = kept
        await remove_tree(place / TRANSITION_DIR)

    async def delete(self, name: str) -> None:
        """Delete the replica, if it exists."""
        if name in self._replicas:
            grave = self._directory / f".{hex_id()[:16]}"
            os.rename(self._directory / name, grave)
            del self._replicas[name]
            self._open_for_sync.discard(name)
            await remove_tree(grave)

    def data_dir(self, name: str) -> Path:
        return self._directory / name / _DATA_DIR

    def _sync_dirs(self, name: str) -> list[Path]:
        place = self._directory / name
        return sorted(place.glob(f"{_SYNC_DIR_PREFIX}*")) if place.exists() else []

    def _ensure_replica_dir(self, name: str) -> Path:
        place = self._directory / name
        if not (place / _DATA_DIR).exists():
            (place / _DATA_DIR).mkdir(parents=True, mode=0o755)
            place.chmod(0o700)
            self._replicas[name] = None
        return place


def _interrupted_sync_error(name: str) -> Conflict:
    return Conflict(f"the copy of volume {name} was interrupted: it begins anew")


def _read_metadata(path: Path) -> ReplicaMetadata | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=ReplicaMetadata)
    except FileNotFoundError:
        return None


def _sync_filesystem(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


async def _receive_file(path: Path, size: int, chunks: AsyncIterator[bytes]) -> None:
    """Write the chunks to a temporary file and rename it to `path`. Raises Unavailable unless exactly `size` bytes arrive."""
    aside = path.with_suffix(".new")
    file = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        async for chunk in chunks:
            await run_in_thread_shielded(write_all, file, chunk)
            size -= len(chunk)
    finally:
        os.close(file)
    if size:
        raise Unavailable("the connection broke off")
    aside.rename(path)
