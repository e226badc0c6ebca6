"""Implements the backup operations on this node's volumes and targets: back up, list, restore and check."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple

import structlog
from msgspec.structs import asdict, replace

from common.errors import Conflict, Forbidden, NoSpace, NotFound, ShoalError
from common.masking import mask_credentials
from common.model import Target
from common.model.cluster_backups import REHEARSAL_IS_READ_ONLY
from common.protocol.backup_api import RESTORED_STATUS
from common.settings import DaemonSettings
from common.specs.inner_volumes import describe_missed_paths, format_missed_path_tags
from worker.engine.container.container import TASK_LABEL
from worker.host.events import EventBus
from worker.host.locks import KeyedLocks
from worker.peers.client import PeerClient
from worker.storage.backups.latest import LatestBackups
from worker.storage.backups.missed_paths import (
    carry_over_missed_paths,
    describe_incomplete_snapshot,
    find_missed_paths,
    restores_with_inner_volumes,
)
from worker.storage.backups.repository import BackupRepository, ProgressMessages, SnapshotListings, progress_message
from worker.storage.backups.restic import ResticRunner
from worker.storage.backups.restore_check import check_snapshots_restore
from worker.storage.backups.restore_space import RestoreSpaceGuard
from worker.storage.backups.retention import elect_backup_pruning_node
from worker.storage.backups.selection import (
    SnapshotQuery,
    find_restore_candidates,
    parse_restore_point,
    select_backup_snapshot,
)
from worker.storage.backups.snapshots import (
    CLUSTER_TAG_PREFIX,
    INNER_VOLUMES_TAG,
    BackupSnapshot,
    RestorePlan,
    format_history_tags,
    format_snapshot_tags,
    group_by_lineage,
    lineage_start_time,
)
from worker.storage.backups.staging import BackupHooks, StagingCopies, StagingSpaceInUse, stage_volume_for_backup
from worker.storage.backups.subprocesses import require_backup_tools
from worker.storage.backups.targets import BackupTargetStore, generate_backup_repo_key
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.volumes.base import FIRST_CREATED, INNER_VOLUMES_LABEL, RESTORE_ID_LABEL, original_creation_time
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()
_NEW_KEY_NOTICE = """Generated a new key for the repository at {place}:

    {key}

Store it somewhere other than this node. The backups cannot be restored without it.

"""
TargetRef = str | Target  # a user-supplied name or URL, or a target from a manager or peer


class BackupProgress(NamedTuple):
    """Tracks a backup in progress. `percent` is rounded down to a multiple of 10."""

    since: datetime
    percent: int = 0

    def updated_from(self, message: Mapping[str, Any]) -> BackupProgress:
        detail = message.get("progressDetail")
        return self._replace(percent=detail["current"] * 10 // detail["total"] * 10) if detail else self


@dataclass(eq=False)
class BackupOperations:
    """Backs up and restores this node's volumes.

    `node_id` and `cluster_id` are callables because both change when the node joins another cluster. `on_change` is called when
    `in_progress` changes.
    """

    settings: DaemonSettings
    events: EventBus
    volumes: LocalVolumeStore
    quiescer: VolumeQuiescer
    peers: PeerClient
    node_id: Callable[[], str]
    cluster_id: Callable[[], str]
    _: KW_ONLY
    recovered_backup_id: Callable[[], str] = lambda: ""
    is_rehearsal: Callable[[], bool] = lambda: False
    blocks_outbound: Callable[[], bool] = lambda: False
    backup_hooks: BackupHooks = lambda name: nullcontext(True)
    back_up_from_replica: Callable[[str, Target, Sequence[str]], ProgressMessages] | None = None
    on_change: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self._init_locks = KeyedLocks()
        self._restore_locks = KeyedLocks()
        self._staging_copies = StagingCopies()
        self._listings: SnapshotListings = {}
        self.in_progress: Mapping[str, BackupProgress] = {}  # by volume
        self.targets = BackupTargetStore(self.settings.root / "backups")
        self.latest = LatestBackups(self.settings.root / "backups/latest.json", self.volumes)

    async def back_up(self, name: str, ref: TargetRef, key: str = "", tag: str = "") -> ProgressMessages:
        """Back up a volume.

        The final message's `aux` holds the snapshot ID, the volume's Size and the bytes Added to the repository.

        Scheduled backups pass a `tag`, and may be taken from a replica on another node.
        """
        target = mask_credentials(ref if isinstance(ref, str) else ref.name)
        self.events.publish("volume", "backup_start", name, {"target": target})
        self._set_progress(name, progress := BackupProgress(datetime.now(UTC)))
        try:
            async with aclosing(self._back_up(name, ref, key, tag)) as messages:
                async for message in messages:
                    self._set_progress(name, progress := progress.updated_from(message))
                    if result := message.get("aux"):
                        attributes = {"target": target, "snapshot": result["ID"], "size": str(result["Size"])}
                        await self.latest.record(name, progress.since)
                        self.events.publish("volume", "backup", name, attributes)
                    yield message
        except ShoalError as error:
            is_postponed = bool(tag) and isinstance(error, StagingSpaceInUse)
            if not is_postponed:
                self.events.publish("volume", "backup_failed", name, {"error": error.message})
            raise
        finally:
            self._set_progress(name, None)

    def _set_progress(self, name: str, progress: BackupProgress | None) -> None:
        if self.in_progress.get(name) != progress:
            others = {volume: other for volume, other in self.in_progress.items() if volume != name}
            self.in_progress = {**others, name: progress} if progress else others
            self.on_change()

    async def _back_up(self, name: str, ref: TargetRef, key: str, tag: str) -> ProgressMessages:
        if self.is_rehearsal():
            raise Forbidden(REHEARSAL_IS_READ_ONLY)
        require_backup_tools("restic")
        self.volumes.get(name)
        resolved = self._resolve_target(ref)
        async with self._init_locks[resolved.repository]:
            target, show_key = await self._open_or_init(resolved, key)
        if show_key:
            yield {"stream": _NEW_KEY_NOTICE.format(place=target.location, key=target.key)}
        created_at = original_creation_time(self.volumes.get(name))
        identity = self.volumes.ensure_identity(name)
        tags = format_snapshot_tags(identity, created_at, self.backup_id)
        if self.volumes.has_inner_volumes_label(name):
            tags.append(INNER_VOLUMES_TAG)
        tags += format_missed_path_tags(await self._find_missed_paths(name, identity.lineage, target))
        if missed := describe_missed_paths(tags):
            yield {"warning": f"the backup of volume {name} {missed}"}
        existing: list[BackupSnapshot] = []
        if tag:  # only scheduled snapshots expire others
            tags.append(tag)
            existing = await self.repository(target).list_snapshots(name)

        if tag and self.back_up_from_replica:
            history_tags = format_history_tags(self.volumes.read_history(name), identity.lineage, existing)
            try:
                async with aclosing(self.back_up_from_replica(name, target, [*tags, *history_tags])) as messages:
                    async for message in messages:
                        yield message
                return
            except ShoalError as error:
                log.info("no usable replica, backing up the volume on its primary", volume=name, reason=error.message)
        if tag:
            record = self.volumes.epoch_records().get(name)
            if record is None or record.handover is None:  # otherwise the next primary would appear to lack writes
                await self.volumes.record_snapshot(name, datetime.now(UTC))
            tags += format_history_tags(self.volumes.read_history(name), identity.lineage, existing)

        yield progress_message(name, "Copying")
        staging = stage_volume_for_backup(self.volumes, self.quiescer, name, self.backup_hooks, target.location)
        async with self._staging_copies.track(name, staging) as staged:
            if count := staged.moment.frozen_containers:
                containers = "1 container" if count == 1 else f"{count} containers"
                yield progress_message(name, f"Copied, {containers} paused for {staged.moment.frozen_seconds:.1f} s")
            async with aclosing(staged.save(self.repository(target), name, tags)) as messages:
                async for message in messages:
                    yield message

    async def _find_missed_paths(self, name: str, lineage: str, target: Target) -> list[str]:
        if tasks := [writer for writer in self.quiescer.find_writers(name) if TASK_LABEL in writer.labels]:
            return await find_missed_paths(self.volumes, name, tasks)
        return carry_over_missed_paths(await self.repository(target).list_snapshots(name), lineage)

    async def ensure_repository(self, target: Target) -> None:
        """Initialize the repository if it does not exist. Raises ShoalError if this node cannot use it."""
        require_backup_tools("restic")
        async with self._init_locks[target.repository]:
            await self._open_or_init(target, "")

    async def verify_new_target(self, target: Target, *, has_key: bool) -> None:
        """Open or initialize the repository of a target that is not stored yet. Raises ShoalError if this node cannot use it."""
        async with self._init_locks[target.repository]:
            try:
                await self._verify_repository(target, has_key=has_key)
            except NotFound as error:
                if self.targets.was_initialized(target.repository):
                    raise NotFound(
                        f"{error.message}. The repository existed before: check that its disk is mounted, or use another location"
                    ) from None
                await self._restic(target).run("init")

    @property
    def cluster_tag(self) -> str:
        return CLUSTER_TAG_PREFIX + self.backup_id

    @property
    def backup_id(self) -> str:
        return self.recovered_backup_id() or self.cluster_id()

    def _resolve_target(self, ref: TargetRef) -> Target:
        return self.targets.find(ref) if isinstance(ref, str) else self.targets.resolve_cluster_target(ref)

    async def _open_or_init(self, target: Target, key: str) -> tuple[Target, bool]:
        """Open or initialize the repository. Return the target, and whether a generated key must be shown to the user.

        The key of a named target was already shown by `target add`. A repository that existed before is never recreated.
        """
        keyed = replace(target, key=await self.normalize_key(target, key) or target.key or generate_backup_repo_key())
        try:
            await self._verify_repository(keyed, has_key=bool(key or target.key))
        except NotFound as error:
            if target.initialized:
                raise NotFound(
                    f"{error.message}. The repository existed before: check that its disk is mounted, or add a target "
                    "with another name. Keep this one, because it holds the key to the earlier backups"
                ) from None
            self.targets.save(keyed)  # before init: a repository is unreadable if its key is lost
            await self._restic(keyed).run("init")
            return self._mark_initialized(keyed), not key and target.name == target.repository
        return self._mark_initialized(keyed), False

    async def normalize_key(self, target: Target, key: str) -> str:
        """Strip whitespace from a user's key, as restic's `--password-file` does.

        Earlier releases kept the whitespace, so the key stays as it is if it opens the repository.
        """
        if key != key.strip():
            with suppress(ShoalError):
                await self._restic(replace(target, key=key)).verify_access()
                return key
        return key.strip()

    async def _verify_repository(self, target: Target, *, has_key: bool) -> None:
        """Raise NotFound if the repository does not exist, Forbidden if the key is wrong, or Unavailable."""
        try:
            await self._restic(target).verify_access()
        except Forbidden as error:
            if has_key or error.field != "Key":  # an SSH server can also refuse the login
                raise
            raise Forbidden(
                f"this node has no key for the repository at {target.location}: pass --key-file", field="Key"
            ) from None

    def _mark_initialized(self, target: Target) -> Target:
        initialized = replace(target, initialized=True)
        known = target if target.shared else self.targets.find(target.name)
        if initialized != known:
            self.targets.save(initialized)
        return initialized

    async def open_repository(self, ref: TargetRef, key: str = "") -> BackupRepository:
        """Resolve a target, and verify that its repository exists and its key is correct. Raises NotFound, Forbidden, Unavailable."""
        require_backup_tools("restic")
        target = self._resolve_target(ref)
        keyed = replace(target, key=await self.normalize_key(target, key) or target.key or generate_backup_repo_key())
        await self._verify_repository(keyed, has_key=bool(key or target.key))
        return self.repository(self._mark_initialized(keyed))

    async def open_known_repository(self, ref: TargetRef, key: str = "") -> BackupRepository:
        """Like `open_repository`, but skip the verification if this node has used the target before."""
        target = self._resolve_target(ref)
        if target.initialized and target.key and not key:
            return self.repository(target)
        return await self.open_repository(ref, key)

    def repository(self, target: Target) -> BackupRepository:
        """Return the repository of a target that is known to work."""
        return BackupRepository(self._restic(target), self._listings)

    async def list_snapshots(self, ref: TargetRef, volume: str = "", key: str = "") -> Sequence[BackupSnapshot]:
        """Return the volume snapshots of all nodes, oldest first."""
        repository = await self.open_repository(ref, key)
        return [snapshot for snapshot in await repository.list_snapshots(volume) if snapshot.is_volume]

    async def restore(
        self,
        name: str,
        ref: TargetRef,
        *,
        to: str = "",
        at: str = "",
        node: str = "",
        key: str = "",
        set_aside: bool = False,
        command: str = "",
        operation: str = "",
        use_reserve: bool = False,
    ) -> ProgressMessages:
        """Restore a snapshot into a new volume, which appears only once it is complete.

        Raises Conflict if the destination volume exists, unless `set_aside` is true and the volume is not in use. Also raises
        Conflict if the choice of snapshot is ambiguous, with a message that extends the user's `command`.
        """
        query = self.build_query(name, at, node)
        to = to or name
        if not set_aside and to in self.volumes.names():
            in_place_hint = "replace its data with --in-place, " if to == name else ""
            raise Conflict(
                f"volume {to} already exists: {in_place_hint}restore under another name with --to, or rename it with --rename-existing",
                ("volume", to),
            )
        repository = await self.open_repository(ref, key)
        snapshots = await repository.list_snapshots(name)
        snapshot = select_backup_snapshot(snapshots, name, query, command)
        size = await repository.restore_size(snapshot)
        if warning := self._describe_shortage(name, size, use_reserve=use_reserve):
            yield {"warning": warning}

        restoring = self.restore_snapshot(
            repository,
            snapshot,
            snapshots,
            to=to,
            set_aside=set_aside,
            operation=operation,
            size=size,
            use_reserve=use_reserve,
        )
        async with aclosing(restoring) as messages:
            async for message in messages:
                yield message

    async def plan_restore(
        self, name: str, ref: TargetRef, *, to: str, at: str, node: str, key: str, command: str, use_reserve: bool
    ) -> RestorePlan:
        """Return the snapshot that `restore` would select. Raises its errors, and Conflict if the volume cannot be replaced."""
        if to in ("", name) and name in self.volumes.names() and self.volumes.get(name).options:
            raise Conflict(
                f"volume {name} mounts another file system, so it cannot be replaced: "
                "restore under another name with --to, and copy the files",
                ("volume", name),
            )
        query = self.build_query(name, at, node)
        repository = await self.open_repository(ref, key)
        snapshot = select_backup_snapshot(await repository.list_snapshots(name), name, query, command)

        warning = self._describe_shortage(name, await repository.restore_size(snapshot), use_reserve=use_reserve)
        warnings = [text for text in (describe_incomplete_snapshot(snapshot), warning) if text]
        plan = RestorePlan(**asdict(snapshot), warnings=warnings, may_not_fit=bool(warning))
        try:
            RestoreSpaceGuard(self.settings.root / "volumes", None, use_reserve=use_reserve).check()
        except NoSpace as error:
            return replace(plan, space_error=error.message)
        return plan

    def _describe_shortage(self, name: str, size: int, *, use_reserve: bool) -> str:
        guard = RestoreSpaceGuard(self.settings.root / "volumes", size, use_reserve=use_reserve)
        return guard.describe_shortage(f"the backup of volume {name}")

    async def restore_once(
        self, operation: str, name: str, ref: TargetRef, at: str, *, canceled: bool, use_reserve: bool
    ) -> ProgressMessages:
        """Replace a volume's data, unless an earlier attempt at the in-place restore `operation` has done so."""
        async with self._restore_locks[name]:
            labels = self.volumes.get(name).labels if name in self.volumes.names() else None
            if labels and labels.get(RESTORE_ID_LABEL) == operation:
                yield progress_message(name, RESTORED_STATUS)
                return
            if canceled:
                raise Conflict("the restore was canceled", ("volume", name))
            restoring = self.restore(name, ref, at=at, set_aside=True, operation=operation, use_reserve=use_reserve)
            async with aclosing(restoring) as messages:
                async for message in messages:
                    yield message

    def build_query(self, name: str, at: str, node: str) -> SnapshotQuery:
        """Return the query with which this node selects a backup of a volume. Raises InvalidArgument."""
        return self._complete_query(name, parse_restore_point(at)._replace(node=node))

    def _complete_query(self, name: str, query: SnapshotQuery) -> SnapshotQuery:
        return query._replace(lineage=self.volume_lineage(name), origins=(self.node_id(), self.cluster_tag))

    def volume_lineage(self, name: str) -> str:
        """Return the lineage of a local volume, or "" if it has none yet or does not exist."""
        record = self.volumes.epoch_records().get(name)
        return record.lineage if record else ""

    async def restore_snapshot(
        self,
        repository: BackupRepository,
        snapshot: BackupSnapshot,
        snapshots: Sequence[BackupSnapshot],
        *,
        to: str = "",
        set_aside: bool = False,
        operation: str = "",
        size: int,
        use_reserve: bool,
    ) -> ProgressMessages:
        """Create a volume from `snapshot`, one of the repository's `snapshots`, which needs at most `size` bytes.

        Under its original name, the volume continues the snapshot's lineage in a new epoch. Otherwise, it starts a new lineage.
        """
        to = to or snapshot.volume
        members = group_by_lineage(snapshots)[snapshot.lineage]
        labels = {FIRST_CREATED: f"{lineage_start_time(members):%Y-%m-%dT%H:%M:%SZ}"}
        lineage, epoch = snapshot.lineage, max(member.epoch or 0 for member in members)
        if to != snapshot.volume:
            labels, lineage, epoch = {FIRST_CREATED: f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"}, "", 0
        if operation:
            labels[RESTORE_ID_LABEL] = operation
        if restores_with_inner_volumes(self.volumes, snapshot, to, self.quiescer.find_writers):
            labels[INNER_VOLUMES_LABEL] = ""
        if warning := describe_incomplete_snapshot(snapshot):
            yield {"warning": warning}
        yield progress_message(to, "Restoring")
        if set_aside:
            await self.quiescer.release_volume(to)
        async with (
            self.volumes.restore_into(
                to, set_aside=set_aside, labels=labels, lineage=lineage, epoch=epoch
            ) as directory,
            aclosing(repository.extract(snapshot, directory, size=size, use_reserve=use_reserve)) as messages,
        ):
            async for message in messages:
                yield {**message, "id": to}
        yield progress_message(to, RESTORED_STATUS)
        taken = f"{snapshot.time:%Y-%m-%d %H:%M:%S} UTC (snapshot {snapshot.id[:8]})"
        yield {"status": f"Restored volume {to} from the backup of {snapshot.volume} taken at {taken}"}

    async def check_repository(
        self,
        ref: TargetRef,
        *,
        data: bool = False,
        restore: bool = False,
        volume: str = "",
        key: str = "",
        use_reserve: bool = False,
        require_fit: bool = False,
    ) -> ProgressMessages:
        """Check the repository's integrity. With `data`, also read and verify all stored data.

        With `restore`, test the snapshots that a restore of `volume`, or of each volume, would use. This replaces the integrity
        check unless `data` is set too, because that check locks out backups.
        """
        repository = await self.open_repository(ref, key)
        if data or not restore:
            async with aclosing(repository.check(read_data=data)) as messages:
                async for message in messages:
                    yield message
        if restore:
            snapshots = [snapshot for snapshot in await repository.list_snapshots(volume) if snapshot.is_volume]
            candidates = [
                candidate
                for name in sorted({snapshot.volume for snapshot in snapshots})
                for candidate in find_restore_candidates(
                    [item for item in snapshots if item.volume == name], self._complete_query(name, SnapshotQuery())
                )
            ]
            checking = check_snapshots_restore(
                repository, candidates, self.settings.root / "volumes", use_reserve=use_reserve, require_fit=require_fit
            )
            async with aclosing(checking) as messages:
                async for message in messages:
                    yield message

    async def remove_stale_locks(self, ref: TargetRef) -> None:
        """Remove stale locks, such as those of killed restic processes. Live locks are kept."""
        await self._restic(self._resolve_target(ref)).run("unlock")

    async def apply_retention(self, name: str, ref: TargetRef, keep: Mapping[str, int]) -> None:
        """Forget the scheduled backups that the policy `keep` does not retain (see common/notation/backups.py).

        Raises Conflict if the repository is locked.
        """
        await self.repository(self._resolve_target(ref)).forget_expired(name, self.cluster_tag, keep)

    async def prune_if_responsible(self, ref: TargetRef) -> None:
        """Free the space of forgotten snapshots, if this node is responsible for pruning the repository."""
        repository = self.repository(self._resolve_target(ref))
        if repository.target.nodes or await self._is_elected_to_prune(repository):
            await repository.prune()

    async def _is_elected_to_prune(self, repository: BackupRepository) -> bool:
        snapshots = await repository.list_snapshots()
        candidates = [item for item in snapshots if not item.is_from_other_branch(self.cluster_tag)]
        return elect_backup_pruning_node(candidates) == self.node_id()

    def _restic(self, target: Target) -> ResticRunner:
        return ResticRunner(self.settings, self.node_id(), target, self.peers, is_rehearsal=self.is_rehearsal())
