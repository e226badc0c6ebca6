"""Stores this node's replicas of other nodes' volumes.

    volumes/.copies/<volume>/data/        the replica, as a plain directory
    volumes/.copies/<volume>/copy.json    snapshot metadata; the replica is incomplete and unusable without it
    volumes/.copies/<volume>/run-<id>/    segments of the next sync, complete once commit.json exists

Updates are crash-atomic: a sync is fully on disk before any of it is applied, and is replayed after a crash. The initial sync has
no previous snapshot to protect, so its segments are applied as they arrive.

The replicas of a sync group change together. Each stages its commit as staged.json. The first one's file also lists the others, and
renaming it to commit.json commits them all. The others are renamed before any is applied, or else by `load` or `recover`.
"""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import msgspec
import structlog

from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import Conflict, NoSpace, ShoalError, Unavailable
from common.fs.durable import fsync_directory, write_all, write_file_atomically
from common.ids import random_hex_id
from common.model import EPOCH
from worker.host.host import filesystem_type
from worker.host.locks import KeyedLocks
from worker.images.diff import disk_usage
from worker.images.layout import remove_tree, remove_tree_for_reuse, translate_disk_full
from worker.runtime.syscalls import syncfs
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.index import index_path, read_index_summary
from worker.storage.replication.shadow_policy import can_use_shadows, remove_shadows, shadow_generation_dir
from worker.storage.replication.steps import require_free_space
from worker.volumes.epoch_record import TRANSITION_DIR
from worker.volumes.history import VolumeHistory
from worker.volumes.pool.projects import report_pool_usage_in

_DATA_DIR, _METADATA_FILE, _SYNC_DIR_PREFIX, _COMMIT_FILE = "data", "copy.json", "run-", "commit.json"
_STAGED_FILE = "staged.json"

log = structlog.get_logger()


class ReplicaMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies the snapshot that a replica holds. The primary chooses `id`, and `labels` are the volume's labels."""

    id: str
    epoch: int = msgspec.field(name="number")
    taken_at: datetime = msgspec.field(name="taken")
    size: int = 0
    labels: dict[str, str] = {}
    lineage: str = ""  # empty if a primary of an earlier release sent the snapshot
    logical_time: datetime = EPOCH  # see VolumeState
    history: VolumeHistory = VolumeHistory()


class GroupMemberCommit(msgspec.Struct, frozen=True, kw_only=True):
    """Completes the sync `run` of one volume in a sync group. The other fields are those of ReplicaSyncCommit."""

    volume: str
    run: str
    metadata: ReplicaMetadata
    passes: list[int]

    @property
    def has_segments(self) -> bool:
        return any(self.passes)


class ReplicaSyncCommit(msgspec.Struct, frozen=True, kw_only=True):
    """Completes a sync. `metadata` describes the new snapshot, and `passes` lists the number of each pass's last segment.

    `others` holds the rest of the volume's sync group.
    """

    metadata: ReplicaMetadata = msgspec.field(name="kept")
    passes: list[int]
    others: list[GroupMemberCommit] = []

    def list_members(self, volume: str, run: str) -> list[GroupMemberCommit]:
        return [GroupMemberCommit(volume=volume, run=run, metadata=self.metadata, passes=self.passes), *self.others]


class VolumeReplicaStore:
    """Manages the replicas on disk. `find_seed` returns a directory with older data that can seed a volume's replica, if any."""

    def __init__(
        self,
        directory: Path,
        helpers: ReplicationHelperPool,
        find_seed: Callable[[str], Path | None] = lambda name: None,
    ) -> None:
        self._helpers = helpers
        self._directory = directory
        self._find_seed_data = find_seed
        self._replicas: dict[str, ReplicaMetadata | None] = {}
        self._open_for_sync: set[str] = set()  # replicas whose state the primary has queried; only these accept a sync
        self.load_errors: dict[str, str] = {}  # by volume, until its replica is rebuilt or deleted
        self.locks = KeyedLocks()  # serialize work on each replica

    async def load(self) -> None:
        """Load the replicas. An unreadable replica counts as incomplete, so it is never promoted and the primary rebuilds it."""
        await run_in_thread_shielded(self._finish_group_commits)
        for path in [*self._directory.iterdir()] if self._directory.exists() else ():
            try:
                await self._load_replica(path)
            except (ShoalError, OSError, msgspec.MsgspecError) as error:
                log.warning("failed to load replica", path=str(path), error=str(error))
                if not path.name.startswith("."):
                    self._replicas[path.name] = None
                    self.load_errors[path.name] = f"the replica is unreadable and must be rebuilt: {error}"

    def _finish_group_commits(self, name: str = "") -> None:
        """Commit the other members of each committed group, or only of the groups that include this volume."""
        for record in self._directory.glob(f"[!.]*/{_SYNC_DIR_PREFIX}*/{_COMMIT_FILE}"):
            commit = _read_commit(record.parent)
            others = commit.others if commit else []
            if name and name not in (record.parents[1].name, *(member.volume for member in others)):
                continue  # its commit may be in progress
            for member in others:
                with suppress(FileNotFoundError):  # it was renamed already
                    _mark_committed(self._sync_dir(member.volume, member.run))

    async def _load_replica(self, path: Path) -> None:
        if (moved := path / TRANSITION_DIR / "_data").exists():  # crashed during a promotion or demotion
            moved.rename(path / _DATA_DIR)
        if path.name.startswith(".") or not (path / _DATA_DIR).exists():
            await remove_tree_for_reuse(path)
            return
        uncommitted = [sync_dir for sync_dir in self._sync_dirs(path.name) if not (sync_dir / _COMMIT_FILE).exists()]
        await remove_tree_for_reuse(path / TRANSITION_DIR, *uncommitted)
        self._replicas[path.name] = _read_metadata(path / _METADATA_FILE)
        self._load_unapplied_commit(path.name)

    def _load_unapplied_commit(self, name: str) -> None:
        """Report a committed snapshot even before it is applied. Otherwise a group would appear to be at two moments."""
        for sync_dir in self._sync_dirs(name):
            if commit := _read_commit(sync_dir):
                self._replicas[name] = commit.metadata

    def get_all(self) -> dict[str, ReplicaMetadata | None]:
        """Return the metadata of all replicas by volume name, with None for incomplete ones."""
        return {**self._replicas}

    def get(self, name: str) -> ReplicaMetadata | None:
        """Return the replica's snapshot. After an interrupted commit, its data matches only once `recover` has run."""
        return self._replicas.get(name)

    def is_partial(self, name: str) -> bool:
        """Return whether the replica exists and is readable, but holds no complete snapshot."""
        return name in self._replicas and self._replicas[name] is None and name not in self.load_errors

    def was_contacted(self, name: str) -> bool:
        """Return whether a primary has started to sync the replica since the daemon started."""
        return name in self._open_for_sync

    async def recover(self, name: str) -> ReplicaMetadata | None:
        """Replay or discard interrupted syncs, and return the replica's metadata.

        Callers of this method, and of all methods below it, must hold the volume's lock.
        """
        await self.replay_committed_syncs(name)
        for sync_dir in self._sync_dirs(name):
            await remove_tree_for_reuse(sync_dir)
        return self.get(name)

    async def replay_committed_syncs(self, name: str) -> ReplicaMetadata | None:
        """Like `recover`, but keep a sync that is still arriving."""
        if self._sync_dirs(name):
            await run_in_thread_shielded(self._finish_group_commits, name)
        for sync_dir in self._sync_dirs(name):
            if (sync_dir / _COMMIT_FILE).exists():
                await self._apply_sync(name, sync_dir)
        if self.get(name) and self._sync_dirs(name):
            # Its part of a group's commit stays uncommitted if the first member was deleted before it could be renamed.
            self._replicas[name] = _read_metadata(self._directory / name / _METADATA_FILE)
        return self.get(name)

    async def prepare_for_sync(self, name: str) -> ReplicaMetadata | None:
        """Recover the replica and allow a new sync. If the replay fails, mark the replica incomplete so that the primary rebuilds it."""
        self._open_for_sync.add(name)
        await self._discard_adopted_index(name)  # the move was aborted
        if name in self.load_errors:  # the rebuild changes the data in place, which invalidates the old metadata
            await remove_tree_for_reuse(self._directory / name / _METADATA_FILE)
        try:
            return await self.recover(name)
        except NoSpace:
            raise
        except (ShoalError, msgspec.MsgspecError) as error:
            log.warning("failed to recover replica, rebuilding it", volume=name, error=str(error))
            (self._ensure_replica_dir(name) / _METADATA_FILE).unlink(missing_ok=True)
            self._replicas[name] = None
            await remove_tree_for_reuse(*self._sync_dirs(name))
            return None

    async def stream_manifest(self, name: str, key: bytes) -> AsyncGenerator[bytes, None]:
        """Scan the replica, even an incomplete one, and yield its manifest in chunks."""
        await self.recover(name)
        if name not in self._replicas:
            await self._seed_replica(name)
        path = self._ensure_replica_dir(name)
        manifest = path / "list"
        await self._helpers.run_job(
            {"do": "list", "folder": str(path / _DATA_DIR), "new": str(manifest), "key": key.hex()}
        )
        with manifest.open("rb") as file:
            while chunk := await asyncio.to_thread(file.read, 1 << 20):
                yield chunk
        manifest.unlink()

    async def _seed_replica(self, name: str) -> None:
        """Seed a new replica from older local data, if it exists and fits on the disk, so that only the difference is transferred."""
        data, seed = self._ensure_replica_dir(name) / _DATA_DIR, self._find_seed_data(name)
        if seed is None:
            return
        try:
            require_free_space(data, await asyncio.to_thread(disk_usage, seed))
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
            f"{seed}/.",
            f"{data}/",
            stderr=DEVNULL,
        )
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()

    async def add_segment(self, name: str, sync_id: str, number: int, size: int, chunks: AsyncIterator[bytes]) -> None:
        """Store a segment, or apply it immediately during the initial sync. Raises NoSpace."""
        path = self._ensure_replica_dir(name)
        sync_dir = self._sync_dir(name, sync_id)
        if not sync_dir.exists():
            if number > 1 or name not in self._open_for_sync:
                raise _interrupted_sync_error(name)
            await self.recover(name)
            sync_dir.mkdir(mode=0o700)
        segment = sync_dir / str(number)
        with translate_disk_full(f"a replica of volume {name}"):
            require_free_space(path, size)
            await _receive_file(segment, size, chunks)
        if self.get(name) is None:
            await self._helpers.run_job({"do": "take", "folder": str(path / _DATA_DIR), "part": str(segment)})
            segment.unlink()

    async def commit(self, name: str, run: str, commit: ReplicaSyncCommit) -> None:
        """Apply a fully received sync to all volumes of its group, whose locks the caller must hold.

        Raises Conflict or NoSpace before modifying any replica. After a later failure, `recover` completes each of them.
        """
        members = commit.list_members(name, run)
        for member in members:
            is_lost = member.has_segments and not self._sync_dir(member.volume, member.run).exists()
            if is_lost or member.volume not in self._open_for_sync:
                raise _interrupted_sync_error(member.volume)

        changed = [member for member in members if member.has_segments or self.get(member.volume) is None]
        unchanged = [member for member in members if member not in changed]
        with translate_disk_full(f"a replica of volume {name}"):
            if changed:
                await self._commit_and_apply(changed)
            for member in unchanged:
                is_new = member.metadata.id != self._snapshot_id(member.volume)
                self._save_metadata(member.volume, member.metadata, durable=is_new)

    async def _commit_and_apply(self, members: Sequence[GroupMemberCommit]) -> None:
        commits = {}
        for member in members:
            self._ensure_replica_dir(member.volume)
            passes = member.passes if self.get(member.volume) else []  # an initial sync is applied already
            others = [*members[1:]] if member is members[0] else []
            sync_dir = self._sync_dir(member.volume, member.run)
            sync_dir.mkdir(mode=0o700, exist_ok=True)
            commits[sync_dir] = ReplicaSyncCommit(metadata=member.metadata, passes=passes, others=others)
        if size := sum(segment.stat().st_size for sync_dir in commits for segment in sync_dir.iterdir()):
            require_free_space(self._directory, size)

        try:
            await run_in_thread_shielded(_write_commits, commits)
            for member, sync_dir in zip(members, commits, strict=True):
                await self._apply_sync(member.volume, sync_dir)
        except BaseException:
            is_group_committed = _read_commit(next(iter(commits))) is not None
            for member in members:
                if is_group_committed:  # even if its own rename has failed
                    self._replicas[member.volume] = member.metadata
                else:
                    self._load_unapplied_commit(member.volume)
            raise

    async def adopt_index(
        self, name: str, snapshot_id: str, sender: str, size: int, chunks: AsyncIterator[bytes]
    ) -> None:
        """Store the primary's index, with matching shadows, in the directory that a promotion turns into the volume."""
        if snapshot_id != self._snapshot_id(name):
            raise _interrupted_sync_error(name)
        await self._discard_adopted_index(name)
        data = self.data_dir(name)
        volume_dir = data.with_name(TRANSITION_DIR)
        index = index_path(volume_dir)
        try:
            require_free_space(data, size)
            index.parent.mkdir(mode=0o700, parents=True)
            await _receive_file(index, size, chunks)
            key, _ = await run_in_thread_shielded(read_index_summary, index)

            filesystem = await asyncio.to_thread(filesystem_type, data.resolve())
            shadows = None
            if await run_in_thread_shielded(can_use_shadows, data, filesystem, volume_dir):
                shadows = str(shadow_generation_dir(volume_dir / "_data", key))
            await self._helpers.run_job(
                {
                    "do": "adopt",
                    "folder": str(data),
                    "index": str(index),
                    "shadows": shadows,
                    "snapshot": snapshot_id,
                    "sender": sender,
                }
            )
        except BaseException:
            await self._discard_adopted_index(name)
            raise

    async def _discard_adopted_index(self, name: str) -> None:
        volume_dir = self._directory / name / TRANSITION_DIR
        await remove_shadows(volume_dir / "_data")  # an interrupted demotion can leave them without an index
        if index_path(volume_dir).parent.exists():
            await remove_tree_for_reuse(index_path(volume_dir).parent)

    async def _apply_sync(self, name: str, sync_dir: Path) -> None:
        commit = msgspec.json.decode((sync_dir / _COMMIT_FILE).read_bytes(), type=ReplicaSyncCommit)
        path = self._ensure_replica_dir(name)
        if _read_metadata(path / _METADATA_FILE) != commit.metadata:
            if commit.passes:
                await self._helpers.run_job(
                    {"do": "apply", "folder": str(path / _DATA_DIR), "parts": str(sync_dir), "passes": commit.passes}
                )
            self._save_metadata(name, commit.metadata)
        await remove_tree_for_reuse(sync_dir)

    def _snapshot_id(self, name: str) -> str:
        metadata = self.get(name)
        return metadata.id if metadata else ""

    def _save_metadata(self, name: str, metadata: ReplicaMetadata, *, durable: bool = True) -> None:
        write_file_atomically(
            self._ensure_replica_dir(name) / _METADATA_FILE, msgspec.json.encode(metadata), durable=durable
        )
        self._replicas[name] = metadata
        self.load_errors.pop(name, None)

    async def convert_volume_to_replica(
        self, name: str, metadata: ReplicaMetadata, move: Callable[[Path], Awaitable[None]]
    ) -> None:
        """Turn a demoted volume into a replica. `move` moves the volume's directory to the given path.

        If a replica already exists, it is kept and the volume's data is discarded, because the primary computes its changes
        against that replica.
        """
        exists = name in self._replicas
        path = self._directory / (f".{random_hex_id()[:16]}" if exists else name)
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        await move(path / TRANSITION_DIR)
        if exists:
            await remove_tree(path)
            return
        write_file_atomically(path / _METADATA_FILE, msgspec.json.encode(metadata))
        os.rename(path / TRANSITION_DIR / "_data", path / _DATA_DIR)
        self._replicas[name] = metadata
        await remove_tree_for_reuse(path / TRANSITION_DIR)

    async def delete(self, name: str) -> None:
        if name in self._replicas:
            trash = self._directory / f".{random_hex_id()[:16]}"
            os.rename(self._directory / name, trash)
            del self._replicas[name]
            self._open_for_sync.discard(name)
            self.load_errors.pop(name, None)
            await remove_tree(trash)

    def data_dir(self, name: str) -> Path:
        return self._directory / name / _DATA_DIR

    def _sync_dir(self, name: str, run: str) -> Path:
        return self._directory / name / f"{_SYNC_DIR_PREFIX}{run}"

    def _sync_dirs(self, name: str) -> list[Path]:
        path = self._directory / name
        return sorted(path.glob(f"{_SYNC_DIR_PREFIX}*")) if path.exists() else []

    def _ensure_replica_dir(self, name: str) -> Path:
        path = self._directory / name
        if not (path / _DATA_DIR).exists():
            (path / _DATA_DIR).mkdir(parents=True, mode=0o755)
            report_pool_usage_in(path / _DATA_DIR)
            path.chmod(0o700)
            self._replicas[name] = None
        return path


def _interrupted_sync_error(name: str) -> Conflict:
    return Conflict(f"the sync of volume {name} was interrupted and must be restarted")


def _read_metadata(path: Path) -> ReplicaMetadata | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=ReplicaMetadata)
    except FileNotFoundError:
        return None


def _read_commit(sync_dir: Path) -> ReplicaSyncCommit | None:
    """Return None if there is no commit, or if it is unreadable, which `recover` reports."""
    try:
        return msgspec.json.decode((sync_dir / _COMMIT_FILE).read_bytes(), type=ReplicaSyncCommit)
    except (OSError, msgspec.MsgspecError):
        return None


def _write_commits(commits: dict[Path, ReplicaSyncCommit]) -> None:
    """Make the syncs in these directories durable, and commit them. Nothing after the first commit needs free space."""
    for sync_dir, commit in commits.items():
        write_file_atomically(sync_dir / _STAGED_FILE, msgspec.json.encode(commit), durable=False)
    _sync_filesystem(next(iter(commits)))
    for sync_dir in commits:
        _mark_committed(sync_dir)


def _mark_committed(sync_dir: Path) -> None:
    os.rename(sync_dir / _STAGED_FILE, sync_dir / _COMMIT_FILE)
    fsync_directory(sync_dir)


def _sync_filesystem(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


async def _receive_file(path: Path, size: int, chunks: AsyncIterator[bytes]) -> None:
    """Write the chunks to a temporary file and rename it to `path`. Raises Unavailable unless exactly `size` bytes arrive."""
    temp = path.with_suffix(".new")
    fd = os.open(temp, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        async for chunk in chunks:
            await run_in_thread_shielded(write_all, fd, chunk)
            size -= len(chunk)
    finally:
        os.close(fd)
    if size:
        raise Unavailable("the connection closed before the segment was complete")
    temp.rename(path)
