"""Implements the backup operations: back up, list, restore and check.

Long operations yield progress messages in the format of `docker pull`. Snapshots use the path /volumes/NAME and the node ID as
their host name, in a standard repository, so restic alone can list and restore them.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import aclosing, nullcontext
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from common.api.timestamps import parse_datetime
from common.errors import Conflict, Forbidden, NotFound, ShoalError
from common.masking import mask_credentials
from common.model import Target
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.host.locks import KeyedLocks
from worker.peers.client import PeerClient
from worker.storage.backups import retention
from worker.storage.backups.inside import VOLUMES_ROOT
from worker.storage.backups.restic import ResticRunner
from worker.storage.backups.restic_proxy import describe_node_errors
from worker.storage.backups.series import format_backup_series_tag, parse_backup_series_tag, series_start_by_snapshot
from worker.storage.backups.staging import BackupHooks, stage_volume_for_backup
from worker.storage.backups.subprocesses import require_backup_tools
from worker.storage.backups.targets import BackupTargetStore, generate_backup_repo_key
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.volumes.base import FIRST_CREATED, original_creation_time
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()
ProgressMessages = AsyncGenerator[dict[str, Any], None]
_NEW_KEY_NOTICE = """Generated a new key for the repository at {place}:

    {key}

Store it somewhere other than this node. The backups cannot be restored without it.

"""
CLUSTER_TAG_PREFIX = "cluster-"  # marks scheduled backups
# after this period, restore defaults to a recreated volume's newest backup
RECREATION_WARNING_PERIOD = timedelta(days=7)
TargetRef = str | Target  # a user-supplied name or URL, or a target from a manager or peer


class BackupSnapshot(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Describes one backup, made by the node with ID `node`. `origin` is the cluster tag, if any, so it survives failovers."""

    id: str = msgspec.field(name="ID")
    volume: str
    node: str
    time: datetime
    tags: list[str] = []

    @property
    def origin(self) -> str:
        return next((tag for tag in self.tags if tag.startswith(CLUSTER_TAG_PREFIX)), self.node)


class BackupProgress(NamedTuple):
    """Tracks a backup in progress. `percent` is rounded down to a multiple of 10."""

    since: datetime
    percent: int = 0

    def updated_from(self, message: Mapping[str, Any]) -> BackupProgress:
        detail = message.get("progressDetail")
        return self._replace(percent=detail["current"] * 10 // detail["total"] * 10) if detail else self


class _ResticSnapshot(msgspec.Struct, frozen=True):
    """Holds a snapshot as listed by `restic snapshots --json`."""

    id: str
    time: datetime
    hostname: str = ""
    paths: list[str] = []
    tags: list[str] | None = None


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
    backup_hooks: BackupHooks = lambda name: nullcontext(True)
    back_up_from_replica: Callable[[str, Target, str], ProgressMessages] | None = None
    on_change: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self._init_locks = KeyedLocks()
        self.in_progress: Mapping[str, BackupProgress] = {}  # by volume
        self.targets = BackupTargetStore(self.settings.root / "backups")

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
                        self.events.publish("volume", "backup", name, attributes)
                    yield message
        except ShoalError as error:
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
        require_backup_tools("restic", "rsync")
        volume = self.volumes.get(name)
        if tag:  # restic splits --tag at commas, so replica nodes on the previous release also write both tags
            tag = f"{tag},{format_backup_series_tag(original_creation_time(volume))}"
        resolved = self._resolve_target(ref)
        async with self._init_locks[resolved.repository]:
            target, show_key = await self._open_or_init(resolved, key)
        if show_key:
            yield {"stream": _NEW_KEY_NOTICE.format(place=target.location, key=target.key)}
        if tag and self.back_up_from_replica:
            try:
                async with aclosing(self.back_up_from_replica(name, target, tag)) as messages:
                    async for message in messages:
                        yield message
                return
            except ShoalError as error:
                log.info("no usable replica, backing up the volume on its primary", volume=name, reason=error.message)
        yield _progress_message(name, "Copying")
        async with stage_volume_for_backup(self.volumes, self.quiescer, name, self.backup_hooks) as staged:
            if staged.frozen_containers:
                containers = (
                    "1 container" if staged.frozen_containers == 1 else f"{staged.frozen_containers} containers"
                )
                yield _progress_message(name, f"Copied, {containers} paused for {staged.frozen_seconds:.1f} s")
            # Staged files are new, so their inodes and ctimes are meaningless. --force makes restic read them all; it still
            # uploads only new data.
            options = "--force", *(("--tag", tag) if tag else ())
            async with aclosing(self.back_up_directory(name, staged.directory, target, *options)) as messages:
                async for message in messages:
                    yield message

    async def back_up_directory(self, name: str, directory: Path, target: Target, *options: str) -> ProgressMessages:
        """Back up `directory`, which must not change during the call. `options` are passed to `restic backup`."""
        restic, summary = self._restic(target), dict[str, Any]()
        arguments = "backup", *options, f"{VOLUMES_ROOT}/{name}"
        async with aclosing(restic.stream_json(*arguments, name=name, directory=directory)) as documents:
            async for document in documents:
                if document["message_type"] == "status":
                    yield _progress_message(
                        name, "Saving", document.get("bytes_done", 0), document.get("total_bytes", 0)
                    )
                elif document["message_type"] == "summary":
                    summary = document
        snapshot, size = summary.get("snapshot_id", ""), summary.get("total_bytes_processed", 0)
        yield _progress_message(name, "Saved")
        if restic.failed_nodes:
            yield {
                "status": (
                    f"Some nodes of the target missed this backup and will be synced later: {describe_node_errors(restic.failed_nodes)}"
                )
            }
        yield {"status": f"Backed up volume {name} as snapshot {snapshot[:8]}"}
        yield {"aux": {"ID": snapshot, "Size": size, "Added": summary.get("data_added", 0)}}

    async def ensure_repository(self, target: Target) -> None:
        """Initialize the repository if it does not exist. Raises ShoalError if this node cannot use it."""
        require_backup_tools("restic")
        async with self._init_locks[target.repository]:
            await self._open_or_init(target, "")

    @property
    def cluster_tag(self) -> str:
        return f"{CLUSTER_TAG_PREFIX}{self.cluster_id()}"

    def _resolve_target(self, ref: TargetRef) -> Target:
        return self.targets.find(ref) if isinstance(ref, str) else self.targets.resolve_cluster_target(ref)

    async def _open_or_init(self, target: Target, key: str) -> tuple[Target, bool]:
        """Open or initialize the repository. Return the target, and whether a generated key must be shown to the user.

        The key of a named target was already shown by `target add`. A repository that existed before is never recreated.
        """
        keyed = replace(target, key=key or target.key or generate_backup_repo_key())
        try:
            await self._verify_repository(keyed, has_key=bool(key or target.key))
        except NotFound as error:
            if target.initialized:
                raise NotFound(
                    f"{error.message}. The repository existed before: check that its disk is mounted, or run `shoal "
                    f"volume target rm {target.name}` to start over"
                ) from None
            self.targets.save(keyed)  # before init: a repository is unreadable if its key is lost
            await self._restic(keyed).run("init")
            return self._mark_initialized(keyed), not key and target.name == target.repository
        return self._mark_initialized(keyed), False

    async def _verify_repository(self, target: Target, *, has_key: bool) -> None:
        """Raise NotFound if the repository does not exist, or Forbidden if the key is wrong."""
        try:
            await self._restic(target).run("cat", "config", "--no-lock")
        except Forbidden:
            if has_key:
                raise
            raise Forbidden(f"this node has no key for the repository at {target.location}: pass --key-file") from None

    def _mark_initialized(self, target: Target) -> Target:
        initialized = replace(target, initialized=True)
        if not target.initialized if target.shared else initialized != self.targets.find(target.name):
            self.targets.save(initialized)
        return initialized

    async def _open_existing(self, ref: TargetRef, key: str) -> Target:
        """Resolve a target and verify that its repository exists and its key is correct."""
        require_backup_tools("restic")
        target = self._resolve_target(ref)
        keyed = replace(target, key=key or target.key or generate_backup_repo_key())
        await self._verify_repository(keyed, has_key=bool(key or target.key))
        return self._mark_initialized(keyed)

    async def list_snapshots(self, ref: TargetRef, volume: str = "", key: str = "") -> Sequence[BackupSnapshot]:
        """Return the snapshots of all nodes, oldest first."""
        return await self._list_snapshots(await self._open_existing(ref, key), volume)

    async def _list_snapshots(self, target: Target, volume: str) -> Sequence[BackupSnapshot]:
        entries = msgspec.json.decode(
            await self._restic(target).run("snapshots", "--json", "--no-lock"), type=list[_ResticSnapshot] | None
        )
        snapshots = [
            BackupSnapshot(
                id=entry.id,
                volume=path.removeprefix(f"{VOLUMES_ROOT}/"),
                node=entry.hostname,
                time=entry.time,
                tags=entry.tags or [],
            )
            for entry in entries or []
            for path in entry.paths
            if path.startswith(f"{VOLUMES_ROOT}/") and volume in ("", path.removeprefix(f"{VOLUMES_ROOT}/"))
        ]
        return sorted(snapshots, key=lambda snapshot: snapshot.time)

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
    ) -> ProgressMessages:
        """Restore a snapshot into a new volume, which appears only once it is complete.

        Raises Conflict if the destination volume exists, unless `set_aside` is true and the volume is not in use.
        """
        latest = parse_datetime(at) if at else None
        to = to or name
        if not set_aside and to in self.volumes.names():
            raise Conflict(
                f"volume {to} already exists: restore under another name with --to, or rename it with --rename-existing",
                ("volume", to),
            )
        target = await self._open_existing(ref, key)
        origins = self.node_id(), self.cluster_tag
        snapshots = await self._list_snapshots(target, name)
        snapshot = select_backup_snapshot(snapshots, name, own_origins=origins, node=node, latest=latest)
        labels = {
            FIRST_CREATED: f"{series_start_by_snapshot(snapshots)[snapshot.id].astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        }
        yield _progress_message(to, "Restoring")
        if set_aside:
            await self.quiescer.release_volume(to)
        async with self.volumes.restore_into(to, set_aside=set_aside, labels=labels) as directory:
            arguments = "restore", "--no-lock", "--target", "/", "--include", f"{VOLUMES_ROOT}/{name}", snapshot.id
            async with aclosing(
                self._restic(target).stream_json(*arguments, name=name, directory=directory)
            ) as documents:
                async for document in documents:
                    if document["message_type"] == "status":
                        yield _progress_message(
                            to, "Restoring", document.get("bytes_restored", 0), document.get("total_bytes", 0)
                        )
        yield _progress_message(to, "Restored")
        yield {
            "status": f"Restored volume {to} from the backup of {name} taken at {snapshot.time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
        }

    async def check_repository(self, ref: TargetRef, *, data: bool = False, key: str = "") -> ProgressMessages:
        """Check the repository's integrity. With `data`, also read and verify all stored data."""
        restic = self._restic(await self._open_existing(ref, key))
        async with aclosing(restic.stream_lines("check", *(["--read-data"] if data else []))) as lines:
            async for line in lines:
                yield {"stream": f"{line.decode(errors='replace')}\n"}

    async def remove_stale_locks(self, ref: TargetRef) -> None:
        """Remove stale locks, such as those of killed restic processes. Live locks are kept."""
        await self._restic(self._resolve_target(ref)).run("unlock")

    async def apply_retention(self, name: str, ref: TargetRef, keep: Mapping[str, int]) -> None:
        """Forget the scheduled backups that the policy `keep` does not retain (see common/notation/backups.py).

        Raises Conflict if the repository is locked.
        """
        await retention.forget_expired_snapshots(
            self._restic(self._resolve_target(ref)), f"{VOLUMES_ROOT}/{name}", self.cluster_tag, keep
        )

    async def prune_if_responsible(self, ref: TargetRef) -> None:
        """Free the space of forgotten snapshots, if this node is responsible for pruning the repository."""
        target = self._resolve_target(ref)
        if (
            target.nodes
            or retention.elect_backup_pruning_node(await self._list_snapshots(target, "")) == self.node_id()
        ):
            await retention.prune_restic_repository(self._restic(target))

    def _restic(self, target: Target) -> ResticRunner:
        return ResticRunner(self.settings, self.node_id(), target, self.peers)


def select_backup_snapshot(
    snapshots: Sequence[BackupSnapshot], name: str, *, own_origins: Collection[str], node: str, latest: datetime | None
) -> BackupSnapshot:
    """Select the newest snapshot no later than `latest`, preferring `own_origins`.
    Raises NotFound if none matches, or Conflict if the choice is ambiguous.
    """
    matches = [item for item in snapshots if item.node.startswith(node) and (latest is None or item.time <= latest)]
    if not matches:
        first = f": the oldest was taken at {snapshots[0].time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}" if snapshots else ""
        raise NotFound(f"no matching snapshot of volume {name}{first}", ("volume", name))
    preferred = [item for item in matches if item.origin in own_origins]
    nodes = {item.node for item in matches}
    if not preferred and len(nodes) > 1 and len({item.origin for item in matches}) > 1:
        raise Conflict(
            f"volume {name} has snapshots from several nodes ({', '.join(sorted(nodes))}): choose one with --from-node"
        )
    newest, series = (preferred or matches)[-1], series_start_by_snapshot(snapshots)
    if not node and preferred and _has_foreign_series(matches, newest, own_origins, series):
        reason = "has backups from more than one cluster"
    elif latest is None and _is_recently_recreated(matches, newest):
        reason = "was recreated after some of its backups were taken"
    else:
        return newest
    raise Conflict(
        f"volume {name} {reason}, so the newest backup may be of an empty volume. Choose one (oldest first): "
        + _format_choices(matches, series),
        ("volume", name),
    )


def _has_foreign_series(
    snapshots: Sequence[BackupSnapshot],
    selected: BackupSnapshot,
    origins: Collection[str],
    series: Mapping[str, datetime],
) -> bool:
    """Return whether another cluster's latest scheduled backup belongs to a different series than `selected`."""
    newest = {
        item.origin: item
        for item in snapshots
        if item.origin.startswith(CLUSTER_TAG_PREFIX) and item.origin not in origins
    }
    return any(series[last.id] != parse_backup_series_tag(selected) for last in newest.values())


def _is_recently_recreated(snapshots: Sequence[BackupSnapshot], selected: BackupSnapshot) -> bool:
    created = parse_backup_series_tag(selected)
    if created is None or selected.time - created > RECREATION_WARNING_PERIOD:
        return False
    return any((parse_backup_series_tag(snapshot) or snapshot.time) < created for snapshot in snapshots)


def _format_choices(snapshots: Sequence[BackupSnapshot], series: Mapping[str, datetime]) -> str:
    """Return the flags that select the newest snapshot of each origin and series. Times are rounded up, as `--at` is an upper bound."""
    newest = {(snapshot.origin, series[snapshot.id]): snapshot for snapshot in snapshots}
    return " or ".join(
        f"--from-node {snapshot.node} --at {snapshot.time.astimezone(UTC) + timedelta(seconds=1):%Y-%m-%dT%H:%M:%SZ}"
        for snapshot in sorted(newest.values(), key=lambda snapshot: snapshot.time)
    )


def _progress_message(name: str, status: str, done: int = 0, total: int = 0) -> dict[str, Any]:
    return {"id": name, "status": status, "progressDetail": {"current": done, "total": total} if total else {}}
