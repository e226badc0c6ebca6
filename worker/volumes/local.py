"""Implements the `local` volume driver.

A volume is a directory under <root>/volumes, or a file system mounted there while in use.

    volumes/<name>/volume.json   the volume's definition
    volumes/<name>/home.json     the lineage and epoch of its data, once it was placed, backed up or restored
    volumes/<name>/history.json  the snapshots that its data descends from, once it was replicated or backed up
    volumes/<name>/_data/        the data, or the mount point
    volumes/.copies/             replicas of other nodes' volumes, owned by worker/storage/replication

Users are tracked in memory only. After a restart, the engine restores them with `recover`.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common.aio.shielded_thread import await_shielded, run_in_thread_shielded
from common.errors import Conflict, Forbidden, InvalidArgument, NoSpace, NotFound
from common.fs.durable import fsync_directory, write_file_atomically
from common.ids import check_name, random_hex_id
from common.project_paths import CONFIG_FILE, CONTENT_NAME, PATH_KIND_LABEL
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.host.locks import KeyedLocks
from worker.images.diff import measure_directories
from worker.images.job_types import CopyDirectoryJob
from worker.images.jobs import run_subprocess_job
from worker.images.layout import remove_tree, translate_disk_full
from worker.images.overlay import mounts_below
from worker.runtime.syscalls import MNT_DETACH, UMOUNT_NOFOLLOW, open_in_root, syncfs, unmount
from worker.volumes.base import (
    ANONYMOUS_LABEL,
    FIRST_CREATED,
    INNER_VOLUMES_LABEL,
    RESTORE_ID_LABEL,
    VolumeInfo,
    check_volume_driver,
)
from worker.volumes.epoch_record import (
    EPOCH_FILE,
    TRANSITION_DIR,
    VolumeEpochRecord,
    VolumeHandover,
    VolumeIdentity,
    new_lineage_id,
    read_epoch_record,
)
from worker.volumes.history import HistoryPoint, VolumeHistory, read_volume_history, write_volume_history
from worker.volumes.options import is_local_device, mount_volume, validate_volume_options
from worker.volumes.pool.layout import BALLAST_DIR, RECOVERED_FILES_DIR
from worker.volumes.pool.projects import report_pool_usage_in
from worker.volumes.project_record import has_application_data
from worker.volumes.replacement import UNDO_DIR, prepare_undo, undo_replacement

log = structlog.get_logger()
_REMOVAL_BATCH_SIZE = 100  # volumes for each `rm` process


class LocalVolumeStore:
    def __init__(
        self, settings: DaemonSettings, events: EventBus, blocks_outbound: Callable[[], bool] = lambda: False
    ) -> None:
        self.changed = asyncio.Event()  # set when a volume is created, renamed or removed
        self._directory = settings.root / "volumes"
        self.memory_dir = settings.state / "volume-syncs"  # for replication while the disk is full
        self._events = events
        self._blocks_outbound = blocks_outbound
        self._volumes: dict[str, VolumeInfo] = {}
        self._list_cache: Sequence[VolumeInfo] | None = None  # reset when a volume is added or removed
        self._epoch_records: dict[str, VolumeEpochRecord] = {}
        self._last_snapshots: dict[str, HistoryPoint] = {}  # that this process has recorded
        self._primary_epochs: Mapping[str, int] = {}
        self._established: Collection[str] = ()  # primaries whose lineage the managers have recorded
        self._deleted_lineages: dict[str, str] = {}
        self.new_with_inner_volumes: Collection[
            str
        ] = ()  # the primaries that include inner volumes if they start empty
        self.being_restored: set[str] = set()
        self._populated: set[str] = set()  # volumes that were seen to contain files
        self._load_errors: dict[str, str] = {}  # volumes whose records are unreadable; their data is left untouched
        self._users: dict[str, set[str]] = {}
        self._active_users: dict[str, set[str]] = {}  # users that need the volume mounted
        self._mounted: set[str] = set()
        self._locks = KeyedLocks()  # serialize creation, mounting and removal per volume

    async def load_and_recover(self) -> None:
        """Load the volumes and their mount state, and clean up any that a crash left partly created or removed."""
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o711)
        for staging in [*self._directory.glob(".new-*")]:
            undo_replacement(staging)
        for directory in [*self._directory.iterdir()]:
            if directory == self.replicas_dir or directory.name in (BALLAST_DIR, RECOVERED_FILES_DIR):
                continue
            info_path = directory / "volume.json"
            # A file system repair can lose volume.json and keep the data, which must then stay for the user to recover.
            if directory.name.startswith(".") or not (info_path.exists() or (directory / "_data").exists()):
                await self._unmount_and_delete(directory)
                continue
            try:
                info = msgspec.json.decode(info_path.read_bytes(), type=VolumeInfo)
                epoch_record = read_epoch_record(directory)
            except (OSError, msgspec.MsgspecError) as error:
                log.error("failed to load volume, skipping it", volume=directory.name, error=str(error))
                self._load_errors[directory.name] = (
                    f"the records of volume {directory.name} are unreadable ({error}): repair volume.json and {EPOCH_FILE} in "
                    f"{directory}, or move that directory elsewhere, and restart shoald"
                )
                continue
            if info.name != directory.name:
                directory = directory.rename(self._directory / info.name)  # finish an interrupted rename
            self._volumes[directory.name] = msgspec.structs.replace(info, status=info.status or msgspec.UNSET)
            if epoch_record:
                self._epoch_records[directory.name] = epoch_record
        self._mounted = {point.parent.name for point in mounts_below(self._directory) if point.name == "_data"}

    @property
    def replicas_dir(self) -> Path:
        return self._directory / ".copies"

    async def close(self) -> None:
        """Do nothing: volumes stay mounted for the containers that keep running."""

    async def create(
        self,
        name: str,
        *,
        driver: str = "local",
        options: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> VolumeInfo:
        """Create a volume, or an anonymous one if `name` is empty. Idempotent, but raises Conflict if the options differ."""
        check_volume_driver(driver)
        labels = dict(labels or {})
        if not name:
            name = random_hex_id()
            labels.setdefault(ANONYMOUS_LABEL, "")
        if name in self.new_with_inner_volumes:
            labels[INNER_VOLUMES_LABEL] = ""
        _check_name(name)
        requested = validate_volume_options(options or {})
        async with self._locks[name]:
            volume = self._volumes.get(name)
            if volume is None:
                self._require_name_free(name)
                volume = await self._create(name, requested, labels, self._new_record(name))
        if requested and requested != (volume.options or {}):
            raise Conflict(
                f"a volume named {name} already exists with different options: choose a different name",
                ("volume", name),
            )
        return volume

    @asynccontextmanager
    async def restore_into(
        self,
        name: str,
        *,
        set_aside: bool = False,
        labels: Mapping[str, str] | None = None,
        lineage: str = "",
        epoch: int = 0,
    ) -> AsyncIterator[Path]:
        """Yield a directory to fill, which becomes a new volume if the block succeeds.

        The volume continues `lineage` after `epoch`, or starts a new lineage. It takes precedence over a replica on this node.
        Raises Conflict if the name is taken, unless `set_aside` is true and the existing volume is not in use.
        """
        _check_name(name)
        self._require_idle(name) if set_aside else self._require_name_free(name)
        staging = self._directory / f".new-{random_hex_id()[:12]}"
        try:
            self.being_restored.add(name)
            await asyncio.to_thread(_create_data_dir, staging / "_data")
            yield staging / "_data"
            await asyncio.to_thread(_sync_filesystem, staging)  # slow, so it comes before the volume is set aside
            async with self._locks[name]:
                record = VolumeEpochRecord(
                    epoch=max(epoch + 1, self._primary_epochs.get(name, 0)),
                    lineage=lineage or new_lineage_id(),
                    restored_at=datetime.now(UTC),
                )
                # The restore supersedes whatever the replaced volume did.
                history = self.read_history(name) if name in self.epochs() else VolumeHistory(first_epoch=record.epoch)
                await _write_history(staging, history)
                if set_aside and name in self._volumes:
                    await await_shielded(self._replace_volume(name, labels or {}, record, staging))
                else:
                    self._require_name_free(name)
                    await await_shielded(self._create(name, {}, dict(labels or {}), record, staging))
        finally:
            self.being_restored.discard(name)
            self.changed.set()
            await remove_tree(staging)

    async def _replace_volume(
        self, name: str, labels: Mapping[str, str], record: VolumeEpochRecord, staging: Path
    ) -> None:
        """Set the volume aside and give its name to `staging`, or else change nothing. The caller holds the volume's lock.

        No other task runs between the two renames. A report without the volume would tell the managers that its data is lost.
        """
        self._require_idle(name)
        info = self.get(name)
        previous = self._epoch_records.get(name) or VolumeEpochRecord(epoch=0)
        aside = self.choose_set_aside_name(name, self._primary_epochs.get(name) or 1)
        inherited = {
            key: value for key, value in (info.labels or {}).items() if key not in (FIRST_CREATED, INNER_VOLUMES_LABEL)
        }
        restored = self._build_info(name, {}, {**inherited, **labels})

        try:
            with translate_disk_full("the volume"):
                self._write_epoch_record(name, previous)
                await asyncio.to_thread(prepare_undo, staging, name, aside)
                await asyncio.to_thread(_sync_filesystem, staging)
                await asyncio.to_thread(_write_records, staging, restored, record)
                self._set_aside(info, aside)
                self._install_directory(staging, name)
        except (OSError, NoSpace):
            if undo_replacement(staging):
                self._volumes.pop(aside, None)
                self._epoch_records.pop(aside, None)
                self._volumes[name] = info
                self._epoch_records[name] = previous
                self._list_cache = None
            raise
        self._register(restored, record)
        await remove_tree(self._directory / name / UNDO_DIR)

    def label_restored_volume(self, name: str, labels: Mapping[str, str]) -> None:
        """Give a restored volume the labels of a mount, as if that mount had created it. Volumes with labels of their own keep them."""
        info = self._volumes.get(name)
        if (
            info is not None
            and labels
            and (info.labels or {}).keys() - {RESTORE_ID_LABEL, INNER_VOLUMES_LABEL} == {FIRST_CREATED}
        ):
            self._add_labels(info, labels)

    def has_inner_volumes_label(self, name: str) -> bool:
        return name in self._volumes and INNER_VOLUMES_LABEL in (self._volumes[name].labels or {})

    def includes_inner_volumes(self, name: str) -> bool:
        """Return whether a new container keeps its image's VOLUMEs below the mount in this volume, which may not exist yet."""
        if self.has_inner_volumes_label(name):
            return True
        return name in self.new_with_inner_volumes and (name not in self._volumes or self.is_empty(name))

    def label_empty_volume(self, name: str) -> None:
        """Record the managers' decision on a volume that was created before it, and is about to get its first files."""
        if self.includes_inner_volumes(name) and not self.has_inner_volumes_label(name):
            self._add_labels(self.get(name), {INNER_VOLUMES_LABEL: ""})

    def _add_labels(self, info: VolumeInfo, labels: Mapping[str, str]) -> None:
        info = msgspec.structs.replace(info, labels={**labels, **(info.labels or {})})
        with translate_disk_full("the volume"):
            write_file_atomically(self._directory / info.name / "volume.json", msgspec.json.encode(info))
        self._volumes[info.name] = info
        self._list_cache = None

    async def update_labels(self, name: str, changes: Mapping[str, str | None]) -> None:
        """Set labels, and remove those whose value is None. After an OSError, the change lasts only until the daemon exits."""
        async with self._locks[name]:
            info = self.get(name)
            merged = {**(info.labels or {}), **changes}
            labels = {key: value for key, value in merged.items() if value is not None}
            self._volumes[name] = msgspec.structs.replace(info, labels=labels)
            self._list_cache = None
            content = msgspec.json.encode(self._volumes[name])
            await run_in_thread_shielded(write_file_atomically, self._directory / name / "volume.json", content)

    # -- epochs, promotion and demotion

    def set_primary_epochs(self, epochs: Mapping[str, int], established: Collection[str] = ()) -> None:
        """Set the epoch, by volume name, of each volume whose primary is this node.

        Volumes created later start at that epoch, except for the `established` names: their data exists, and a new volume is not it.
        """
        self._primary_epochs, self._established = epochs, established
        self._deleted_lineages = {name: id for name, id in self._deleted_lineages.items() if name in epochs}

    def deleted_lineages(self) -> Mapping[str, str]:
        """Return, by name, the lineage of each primary's volume that was removed on request since the daemon started."""
        return self._deleted_lineages

    def is_empty(self, name: str) -> bool:
        """Return whether the volume has no files. Once it was seen to have some, it is not checked again.

        A project's config file counts only after the application has changed it.
        """
        if self._is_config_file(name):
            return self._locks[name].locked() or not has_application_data(self._data_dir(name))  # locked for a delivery
        if name in self._populated or self.get(name).options:
            return False
        # Every heartbeat checks each empty volume, and a Path would cost more than the scan.
        with suppress(OSError), os.scandir(f"{self._directory}/{name}/_data") as entries:
            if next(entries, None) is None:
                return True
        self._populated.add(name)
        return False

    def _is_config_file(self, name: str) -> bool:
        is_labeled = (self.get(name).labels or {}).get(PATH_KIND_LABEL) == CONFIG_FILE
        return is_labeled and not (self._data_dir(name) / CONTENT_NAME).is_dir()

    def epoch_records(self) -> Mapping[str, VolumeEpochRecord]:
        return self._epoch_records

    def epochs(self) -> Mapping[str, int]:
        """Return the epoch of each volume's data, excluding volumes that were set aside or never placed."""
        records = self._epoch_records.items()
        return {name: record.epoch for name, record in records if record.epoch and not record.original_name}

    def ensure_identity(self, name: str) -> VolumeIdentity:
        """Return the identity of the volume's data, and start a lineage if it has none. Raises NotFound, NoSpace."""
        self.get(name)
        record = self._epoch_records.get(name) or VolumeEpochRecord(epoch=0)
        if not record.lineage:
            record = msgspec.structs.replace(record, lineage=new_lineage_id())
            self._write_epoch_record(name, record)
        return VolumeIdentity(record.lineage, record.epoch)

    def read_history(self, name: str) -> VolumeHistory:
        return read_volume_history(self._directory / self.get(name).name)

    async def record_snapshot(self, name: str, taken_at: datetime) -> VolumeHistory:
        """Durably add a snapshot to the volume's history, and return that history.

        On a full disk, the snapshot counts as the previous one, so that the volume can still be moved and backed up.
        """
        async with self._locks[name]:
            previous = self.read_history(name)
            history = previous.add_snapshot(taken_at, self._last_snapshots.get(name))
            try:
                await _write_history(self._directory / name, history)
            except NoSpace:
                return previous
            self._last_snapshots[name] = history.points[-1]
            return history

    def _new_record(self, name: str) -> VolumeEpochRecord | None:
        epoch = 0 if name in self._established else self._primary_epochs.get(name, 0)
        return VolumeEpochRecord(epoch=epoch, lineage=new_lineage_id()) if epoch else None

    def record_epoch(self, name: str, epoch: int, handover: VolumeHandover | None = None, lineage: str = "") -> None:
        """Record the epoch of the volume's data. A volume without a lineage joins `lineage`, or starts a new one."""
        previous = self._epoch_records.get(name)
        lineage = (previous.lineage if previous else "") or lineage or new_lineage_id()
        killed_at = previous.writer_killed_at if previous and previous.epoch == epoch else None
        record = VolumeEpochRecord(epoch=epoch, handover=handover, lineage=lineage, writer_killed_at=killed_at)
        if previous == record:
            return
        if previous and previous.handover and read_epoch_record(self._directory / name) == record:
            self._epoch_records[name] = record  # the handover was never written, and the disk may still be full
        else:
            self._write_epoch_record(name, record)

    def record_handover(self, name: str, epoch: int, handover: VolumeHandover) -> None:
        """Record that the next primary has all data, in memory only if the disk is full.

        If a restart loses the record, the final sync is repeated, or the volume is set aside.
        """
        try:
            self.record_epoch(name, epoch, handover)
        except NoSpace:
            if self.epochs().get(name) != epoch:
                raise
            self._epoch_records[name] = msgspec.structs.replace(self._epoch_records[name], handover=handover)

    def revoke_shutdown_handover(self, name: str) -> None:
        """Forget the final sync of the last shutdown, because the volume may change again."""
        record = self._epoch_records.get(name)
        if record and record.handover and record.handover.failover_nodes:
            self.record_epoch(name, record.epoch)

    def record_killed_writer(self, names: Iterable[str]) -> None:
        """Record that a writer of these volumes was killed before it could save its data, in memory only if the disk fails."""
        for name in self._epoch_records.keys() & names:
            record = msgspec.structs.replace(self._epoch_records[name], writer_killed_at=datetime.now(UTC))
            try:
                self._write_epoch_record(name, record)
            except (NoSpace, OSError) as error:
                log.error("failed to save the record of a killed writer", volume=name, error=str(error))
                self._epoch_records[name] = record
            self.changed.set()

    def expire_restore(self, name: str) -> None:
        """End a restored volume's precedence over the replica, because the volume has continued on another node."""
        if (record := self._epoch_records.get(name)) and record.restored_at:
            self._write_epoch_record(name, VolumeEpochRecord(epoch=0, lineage=record.lineage))

    def _write_epoch_record(self, name: str, record: VolumeEpochRecord) -> None:
        with translate_disk_full("the volume"):
            write_file_atomically(self._directory / name / EPOCH_FILE, msgspec.json.encode(record))
        self._epoch_records[name] = record

    async def create_from_replica(
        self, name: str, content: Path, labels: Mapping[str, str], record: VolumeEpochRecord, history: VolumeHistory
    ) -> None:
        """Atomically create a volume from `content`, a replica's data directory under `replicas_dir`. Raises Conflict."""
        async with self._locks[name]:
            self._require_name_free(name)
            staging = content.with_name(TRANSITION_DIR)
            await asyncio.to_thread(staging.mkdir, exist_ok=True)
            await _write_history(staging, history)
            if content.exists():
                os.rename(content, staging / "_data")
            await self._create(name, {}, dict(labels), record, staging)

    async def move_out(self, name: str, destination: Path) -> None:
        """Atomically move the volume's whole directory to `destination`, which removes the volume. Raises Conflict if it is in use."""
        async with self._locks[name]:
            self.get(name)
            self._require_idle(name)
            os.rename(self._directory / name, destination)
            fsync_directory(self._directory)
            del self._volumes[name]
            self._epoch_records.pop(name, None)
            self._list_cache = None
        self._publish_event("destroy", name)

    async def rename_stale_volume(self, name: str, epoch: int) -> str:
        """Rename a volume whose data predates the given epoch, and return the new name. Raises Conflict if it is in use."""
        async with self._locks[name]:
            info = self.get(name)
            self._require_idle(name)
            new_name = self.choose_set_aside_name(name, epoch)
            self._set_aside(info, new_name)
        return new_name

    def _set_aside(self, info: VolumeInfo, new_name: str) -> None:
        record = self._epoch_records.get(info.name) or VolumeEpochRecord(epoch=0)
        self._write_epoch_record(
            info.name, VolumeEpochRecord(epoch=record.epoch, lineage=record.lineage, original_name=info.name)
        )
        self._rename(info, new_name)

    def read_set_aside_time(self, name: str) -> datetime | None:
        """Return when a volume was set aside, which is the last change of its epoch record. Blocking."""
        try:
            return datetime.fromtimestamp((self._directory / name / EPOCH_FILE).stat().st_mtime, UTC)
        except OSError:
            return None

    def choose_set_aside_name(self, name: str, epoch: int) -> str:
        """Return an unused name for data of the volume that predates the given epoch."""
        names = (f"{name[:230]}.before-{epoch}{suffix}" for suffix in ("", *(f"-{n}" for n in range(2, 1000))))
        return next(free for free in names if free not in self._volumes)

    async def reinstate_volume(self, aside: str, name: str, epoch: int) -> None:
        """Make the set-aside volume `aside` the volume `name` again, in the given epoch. Raises Conflict if it is in use."""
        async with self._locks[name], self._locks[aside]:
            self._require_name_free(name)
            self._require_idle(aside)
            await _write_history(self._directory / aside, VolumeHistory(first_epoch=epoch))
            self._rename(self.get(aside), name)
            self.record_epoch(name, epoch)

    def _rename(self, info: VolumeInfo, new_name: str) -> None:
        """Rename a volume that has an epoch record. `load_and_recover` completes an interrupted rename."""
        name = info.name
        renamed = msgspec.structs.replace(info, name=new_name, mountpoint=str(self._data_dir(new_name)))
        write_file_atomically(self._directory / name / "volume.json", msgspec.json.encode(renamed))
        os.rename(self._directory / name, self._directory / new_name)
        fsync_directory(self._directory)
        del self._volumes[name]
        self._volumes[new_name], self._list_cache = renamed, None
        self._epoch_records[new_name] = self._epoch_records.pop(name)
        self._publish_event("destroy", name)
        self._publish_event("create", new_name)

    async def vacate_name(self, name: str, epoch: int) -> None:
        """Free the name for the data of `epoch` by setting the volume aside. Raises Conflict if it is in use.

        An empty volume that never had an epoch is deleted instead. A global service creates one on every node.
        """
        is_placeholder = name not in self.epochs() and not self.get(name).options
        if is_placeholder and not await self._has_data(name):
            await self.discard(name)
        else:
            await self.rename_stale_volume(name, epoch)

    async def discard(self, name: str) -> None:
        """Delete this node's data of a volume that continues elsewhere. Raises Conflict if it is in use."""
        trash = self._directory / f".old-{random_hex_id()[:16]}"
        await self.move_out(name, trash)
        await remove_tree(trash)

    async def _has_data(self, name: str) -> bool:
        check = has_application_data if self._is_config_file(name) else os.listdir
        return bool(await asyncio.to_thread(check, self._data_dir(name)))

    def _require_idle(self, name: str) -> None:
        if users := self._active_users.get(name):
            raise Conflict(f"volume {name} is in use - [{', '.join(sorted(users))}]", ("volume", name))

    def load_errors(self) -> Mapping[str, str]:
        """Return, by name, why volumes were skipped at startup."""
        return self._load_errors

    def _require_name_free(self, name: str) -> None:
        if name in self._load_errors:
            raise Conflict(self._load_errors[name], ("volume", name))
        if name in self._volumes:
            raise Conflict(f"a volume named {name} already exists and will not be overwritten", ("volume", name))

    async def _create(
        self,
        name: str,
        options: dict[str, str],
        labels: dict[str, str],
        record: VolumeEpochRecord | None,
        content: Path | None = None,
    ) -> VolumeInfo:
        info = self._build_info(name, options, labels)
        with translate_disk_full("the volume"):
            await asyncio.to_thread(self._create_on_disk, info, content, record)
        self._register(info, record)
        return info

    def _build_info(self, name: str, options: dict[str, str], labels: dict[str, str]) -> VolumeInfo:
        return VolumeInfo(
            name=name,
            mountpoint=str(self._data_dir(name)),
            created_at=datetime.now(UTC).isoformat(timespec="seconds").replace("+00:00", "Z"),
            labels=labels or None,
            options=options or None,
        )

    def _register(self, info: VolumeInfo, record: VolumeEpochRecord | None) -> None:
        if record:
            self._epoch_records[info.name] = record
        self._volumes[info.name] = info
        self._list_cache = None
        self._populated.discard(info.name)
        self._publish_event("create", info.name)

    def _create_on_disk(self, info: VolumeInfo, content: Path | None, record: VolumeEpochRecord | None) -> None:
        staging = content or self._directory / f".new-{info.name}"
        if content is None:
            _create_data_dir(staging / "_data")
        else:
            _sync_filesystem(content)
        _write_records(staging, info, record)
        self._install_directory(staging, info.name)

    def _install_directory(self, staging: Path, name: str) -> None:
        os.rename(staging, self._directory / name)
        fsync_directory(self._directory)

    def get(self, name: str) -> VolumeInfo:
        try:
            return self._volumes[name]
        except KeyError:
            raise NotFound(self._load_errors.get(name, f"get {name}: no such volume"), ("volume", name)) from None

    def names(self) -> Collection[str]:
        return self._volumes.keys()

    def list(self) -> Sequence[VolumeInfo]:
        """Return the volumes sorted by name. The same object is returned until a volume is added or removed."""
        if self._list_cache is None:
            self._list_cache = tuple(sorted(self._volumes.values(), key=lambda info: info.name))
        return self._list_cache

    async def acquire(self, name: str, container_id: str) -> Path:
        """Register the container as a user, mount the volume if its options require it, and return the directory to bind."""
        async with self._locks[name]:
            info = self.get(name)
            self.revoke_shutdown_handover(name)
            if info.options and name not in self._mounted:
                if self._blocks_outbound() and not is_local_device(info.options):
                    raise Forbidden(
                        f"a recovery rehearsal does not mount volume {name}, which may hold the real cluster's files: "
                        "use another volume, or rehearse on another machine with --allow-outbound",
                        ("volume", name),
                    )
                await mount_volume(info.options, self._data_dir(name))
                self._mounted.add(name)
            self._users.setdefault(name, set()).add(container_id)
            active = self._active_users.setdefault(name, set())
            if container_id not in active:
                active.add(container_id)
                self._publish_event("mount", name, container=container_id, destination=info.mountpoint)
        return self._data_dir(name)

    async def mark_container_stopped(self, name: str, container_id: str) -> None:
        """Record that the container has stopped but may run again. Unmount the volume if no other user needs it. Idempotent."""
        async with self._locks[name]:
            if not _remove_user(self._active_users, name, container_id):
                return
            if name not in self._active_users:
                await self._unmount(name)
        self._publish_event("unmount", name, container=container_id)

    async def release(self, name: str, container_id: str) -> None:
        """Unregister the container as a user, and unmount the volume if no other user needs it."""
        await self.mark_container_stopped(name, container_id)
        _remove_user(self._users, name, container_id)

    async def _unmount(self, name: str) -> None:
        if name in self._mounted:
            await asyncio.to_thread(unmount, str(self._data_dir(name)), MNT_DETACH | UMOUNT_NOFOLLOW)
            self._mounted.discard(name)

    @asynccontextmanager
    async def lock_volume(self, name: str) -> AsyncIterator[None]:
        """Prevent containers from acquiring or releasing the volume while the block runs."""
        async with self._locks[name]:
            yield

    def containers_using(self, name: str) -> Sequence[str]:
        return sorted(self._users.get(name, ()))

    async def remove(
        self, name: str, *, force: bool = False, only_if: Callable[[Mapping[str, str]], bool] | None = None
    ) -> None:
        """Delete a volume. Raises Conflict if a container uses it.

        `only_if` checks its labels under the lock, because another volume may have taken the name in the meantime.
        """
        if trash := await self._move_to_trash(name, force=force, only_if=only_if):
            await remove_tree(trash)

    async def remove_unused(self, names: Sequence[str]) -> set[str]:
        """Delete those of the volumes that no container uses, and return their names."""
        removed: set[str] = set()
        for start in range(0, len(names), _REMOVAL_BATCH_SIZE):
            directories: list[Path] = []
            try:
                for name in names[start : start + _REMOVAL_BATCH_SIZE]:
                    if not self.containers_using(name) and (trash := await self._move_to_trash(name)):
                        directories.append(trash)
                        removed.add(name)
            finally:
                if directories:
                    await remove_tree(*directories)
        return removed

    async def _move_to_trash(
        self, name: str, *, force: bool = False, only_if: Callable[[Mapping[str, str]], bool] | None = None
    ) -> Path | None:
        """Remove a volume as `remove` describes, but return its renamed directory for the caller to delete."""
        async with self._locks[name]:
            if name not in self._volumes and force:
                return None
            info = self.get(name)
            if only_if is not None and not only_if(info.labels or {}):
                return None
            if users := self.containers_using(name):
                raise Conflict(f"remove {name}: volume is in use - [{', '.join(users)}]", ("volume", name))
            await self._unmount(name)
            trash = self._directory / f".old-{random_hex_id()[:16]}"
            os.rename(self._directory / name, trash)
            del self._volumes[name]
            self._populated.discard(name)
            self._last_snapshots.pop(name, None)
            if (record := self._epoch_records.pop(name, None)) and record.epoch and not record.original_name:
                self._deleted_lineages[name] = record.lineage
            self._list_cache = None
        self._publish_event("destroy", name)
        return trash

    async def _unmount_and_delete(self, directory: Path) -> None:
        for point in mounts_below(directory):
            await asyncio.to_thread(unmount, str(point), MNT_DETACH | UMOUNT_NOFOLLOW)
        await remove_tree(directory)

    async def populate_from_image(self, name: str, source: Path, subpath: str = "") -> None:
        """Copy an image's directory into the volume, if the volume is empty. The `volume-nocopy` option disables this.

        The caller must have resolved all symlinks in `source`. A bind-mounted host directory keeps its owner and mode.
        """
        options = self.get(name).options or {}
        is_bind = {"bind", "rbind"} & set(options.get("o", "").split(","))
        with _open_subdirectory(self._data_dir(name), subpath) as target:
            if target is not None and not await asyncio.to_thread(os.listdir, target):
                # Use the descriptor, because a container could replace the directory with a symlink.
                fd_path = f"/proc/{os.getpid()}/fd/{target}"
                await run_subprocess_job(
                    CopyDirectoryJob(do="copy", path=str(source), folder=fd_path, whole=not is_bind)
                )

    async def recover(self, users: Mapping[str, Sequence[str]], running: Collection[str]) -> None:
        """Restore each volume's users after a daemon restart, and unmount the volumes that no `running` container uses."""
        self._users = {name: set(containers) for name, containers in users.items() if containers}
        self._active_users = {
            name: active for name, containers in users.items() if (active := {*containers}.intersection(running))
        }
        for name in self._mounted - self._active_users.keys():
            await self._unmount(name)

    async def disk_usage(self) -> Sequence[dict[str, Any]]:
        """Return the volumes in the format of GET /system/df. Sizes are in bytes, or -1 for volumes that mount another file system."""
        volumes = self.list()
        directories = {info.name: self._data_dir(info.name) for info in volumes if not info.options}
        sizes = await asyncio.to_thread(measure_directories, directories)
        return [msgspec.to_builtins(self._with_usage(info, sizes.get(info.name, -1))) for info in volumes]

    def _with_usage(self, info: VolumeInfo, size: int) -> VolumeInfo:
        usage = {"Size": size, "RefCount": len(self._users.get(info.name, ()))}
        return msgspec.structs.replace(info, usage_data=usage)

    def _data_dir(self, name: str) -> Path:
        return self._directory / name / "_data"

    def _publish_event(self, action: str, name: str, **attributes: str) -> None:
        self._events.publish("volume", action, name, {"driver": "local", **attributes})
        if action in ("create", "destroy"):
            self.changed.set()


def _write_records(staging: Path, info: VolumeInfo, record: VolumeEpochRecord | None) -> None:
    os.chmod(staging, 0o711)
    if record:
        write_file_atomically(staging / EPOCH_FILE, msgspec.json.encode(record))
    write_file_atomically(staging / "volume.json", msgspec.json.encode(info))


async def _write_history(directory: Path, history: VolumeHistory) -> None:
    with translate_disk_full("the volume"):
        await run_in_thread_shielded(write_volume_history, directory, history)


def _create_data_dir(directory: Path) -> None:
    directory.mkdir(parents=True, mode=0o755)
    report_pool_usage_in(directory)


def _sync_filesystem(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


def _remove_user(users: dict[str, set[str]], name: str, container_id: str) -> bool:
    """Remove the container from `users[name]`, and return whether it was present."""
    containers = users.get(name, set())
    if container_id not in containers:
        return False
    containers.remove(container_id)
    if not containers:
        del users[name]
    return True


@contextmanager
def _open_subdirectory(root: Path, subpath: str) -> Iterator[int | None]:
    """Yield a descriptor of `subpath`, with symlinks confined to `root`, or None if it cannot be opened."""
    root_fd = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    fd = None
    try:
        with suppress(OSError):
            fd = open_in_root(root_fd, subpath or ".", os.O_RDONLY | os.O_DIRECTORY)
        yield fd
    finally:
        os.close(root_fd)
        if fd is not None:
            os.close(fd)


def _check_name(name: str) -> None:
    try:
        check_name("volume", name)
    except InvalidArgument:
        raise InvalidArgument(
            f'create {name}: "{name}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" '
            "are allowed. If you intended to pass a host directory, use absolute path",
            ("volume", name),
        ) from None
