"""Recovers a lost cluster on this node: its volumes, then its images, and then its state."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec

from common.errors import Conflict, NoSpace, ShoalError
from common.model import Target
from common.protocol.cluster_backup import RecoveredData, RecoveredVolume
from common.protocol.cluster_recovery import PlannedVolume, RecoverRequest, RecoverySummary
from worker.host import host
from worker.images.layout import ImageStorageLayout, remove_tree
from worker.images.registry.content import RegistryContentStore
from worker.membership.addresses import NodeAddresses
from worker.membership.lifecycle import SwarmLifecycle
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import progress_message
from worker.storage.backups.restore_space import RestoreSpaceGuard
from worker.storage.backups.selection import parse_restore_time
from worker.storage.recovery.journal import RecoveryJournal, read_recovery_journal, write_recovery_journal
from worker.storage.recovery.planning import RecoveryPlan, RecoveryPlanner, VolumeSource
from worker.storage.recovery.snapshots import BLOBS_DIR, backed_up_cluster_id, select_cluster_snapshot
from worker.volumes.base import FIRST_CREATED

MAX_CONCURRENT_RESTICS = 4
_IMAGES = "images"  # the ID of their progress messages

T = TypeVar("T")
ReportProgress = Callable[[dict[str, Any]], Awaitable[None]]


class _SpaceNeeds(NamedTuple):
    """Holds the size of all snapshots, which are restored concurrently, and whether they may use the disk's reserve."""

    size: int
    use_reserve: bool


@dataclass(eq=False)
class ClusterRecovery:
    """Runs one recovery at a time."""

    planner: RecoveryPlanner
    backups: BackupOperations
    layout: ImageStorageLayout
    content: RegistryContentStore
    lifecycle: SwarmLifecycle

    def __post_init__(self) -> None:
        self._lock = asyncio.Lock()
        self._volumes = self.backups.volumes
        self._journal_dir = self.layout.root / "backups"

    async def recover(self, request: RecoverRequest, target: Target, report: ReportProgress) -> None:
        """Recover the cluster from `target`. Raises ShoalError. Nothing changes until the summary has been reported."""
        latest = parse_restore_time(request.at)
        async with self._lock:
            source = await self.planner.list_repository(target)
            snapshot = select_cluster_snapshot(source.snapshots, request.cluster, latest, request.backup_id)
            cluster_id = backed_up_cluster_id(snapshot)
            journal = await asyncio.to_thread(read_recovery_journal, self._journal_dir)
            if cluster_id == journal.cluster_id == self.backups.cluster_id():
                self._require_same_mode(request)
                await self._write_journal(cluster_id, {})
                await report(
                    {"status": f"Cluster {cluster_id} is already recovered on this node. Nothing was changed."}
                )
                return
            addresses = await self.lifecycle.check_can_recover(
                request.listen_addr, request.advertise_addr, request.data_path_addr
            )
            plan = await self.planner.plan(request, source, snapshot, latest)
            pending = [source for name, source in plan.volumes.items() if not self._is_restored(name, source, journal)]
            size = await _measure_snapshots(plan, pending)
            warning = self._describe_shortage(size, use_reserve=request.use_reserve)
            await report({"aux": msgspec.to_builtins(_summarize_plan(plan, size, warning))})
            if not request.dry_run:
                await self._execute(plan, pending, addresses, report, _SpaceNeeds(size, request.use_reserve))
            elif warning:
                raise NoSpace(f"not enough disk space in {self.layout.root} for the full size of the backups")

    def _require_same_mode(self, request: RecoverRequest) -> None:
        if request.rehearse != self.backups.is_rehearsal():
            mode = "without --rehearse" if request.rehearse else "with --rehearse"
        elif request.blocks_outbound != self.backups.blocks_outbound():
            mode = "without --allow-outbound" if request.allow_outbound else "with --allow-outbound"
        else:
            return
        raise Conflict(
            f"the cluster was already recovered on this node {mode}, which cannot be changed: use another machine"
        )

    def _is_restored(self, name: str, source: VolumeSource, journal: RecoveryJournal) -> bool:
        """Return whether an earlier attempt restored the volume. Raises Conflict if another volume has its name."""
        if name not in self._volumes.names():
            return False
        if journal.snapshots.get(name) == source.snapshot.id and FIRST_CREATED in (
            self._volumes.get(name).labels or {}
        ):
            return True
        raise Conflict(
            f"volume {name} already exists on this node: recover on another machine, or keep it with "
            f"--exclude-volume {name}",
            ("volume", name),
        )

    def _describe_shortage(self, size: int, *, use_reserve: bool) -> str:
        guard = RestoreSpaceGuard(self.layout.root / "volumes", size, use_reserve=use_reserve)
        if warning := guard.describe_shortage("the cluster's data"):
            return f"{warning}. Free some space, or pass --exclude-volume and restore that volume on another node later"
        return ""

    async def _execute(
        self,
        plan: RecoveryPlan,
        pending: Sequence[VolumeSource],
        addresses: NodeAddresses,
        report: ReportProgress,
        space: _SpaceNeeds,
    ) -> None:
        cluster_id = backed_up_cluster_id(plan.snapshot)
        await self._write_journal(cluster_id, {name: source.snapshot.id for name, source in plan.volumes.items()})
        directory = self.layout.create_upload_dir()
        try:
            volumes = (self._restore_volume(source, report, space) for source in pending)
            await _run_concurrently([self._download_blobs(plan, directory, report, space), *volumes])
            # Last, because the registry soon releases blobs that no manager has assigned to this node.
            blobs = await self._store_blobs(directory / BLOBS_DIR)
        finally:
            await remove_tree(directory)
        await report(progress_message(_IMAGES, "Restored"))
        recovered = RecoveredData(
            source=plan.repository.target,
            hostname=host.hostname(),
            volumes={
                name: RecoveredVolume(epoch=self._volumes.ensure_identity(name).epoch, taken_at=source.snapshot.time)
                for name, source in plan.volumes.items()
            },
            recreated_volumes=plan.recreated_volumes,
            blobs=blobs,
            stopped_services={*plan.stopped_services},
            point_in_time=plan.point_in_time,
            is_rehearsal=plan.is_rehearsal,
            blocks_outbound=plan.blocks_outbound,
        )
        switch = asyncio.create_task(self.lifecycle.recover(plan.backup, addresses, recovered))
        try:
            node_id = await asyncio.shield(switch)
        finally:
            await asyncio.wait([switch])  # a client that disconnects must not leave the node without a manager
        await self._write_journal(cluster_id, {})
        await report(
            {
                "status": f"Recovered cluster {cluster_id}. Node {node_id} is its only node: "
                "run `shoal swarm join-token worker` to add more."
            }
        )

    async def _restore_volume(self, source: VolumeSource, report: ReportProgress, space: _SpaceNeeds) -> None:
        (repository, snapshots), snapshot = source
        restoring = self.backups.restore_snapshot(
            repository, snapshot, snapshots, size=space.size, use_reserve=space.use_reserve
        )
        async with aclosing(restoring) as messages:
            async for message in messages:
                if "id" in message:  # the summary already has the content of the closing sentence
                    await report(message)

    async def _download_blobs(
        self, plan: RecoveryPlan, directory: Path, report: ReportProgress, space: _SpaceNeeds
    ) -> None:
        await report(progress_message(_IMAGES, "Restoring"))
        extracting = plan.repository.extract(plan.snapshot, directory, size=space.size, use_reserve=space.use_reserve)
        async with aclosing(extracting) as messages:
            async for message in messages:
                await report({**message, "id": _IMAGES})
        await asyncio.to_thread(_verify_blobs, directory / BLOBS_DIR)

    async def _store_blobs(self, directory: Path) -> set[str]:
        files = {f"sha256:{name}": directory / name for name in await asyncio.to_thread(os.listdir, directory)}
        for digest, file in files.items():
            await self.content.move_in_file(file, digest)
        return {*files}

    async def _write_journal(self, cluster_id: str, snapshots: dict[str, str]) -> None:
        journal = RecoveryJournal(cluster_id=cluster_id, snapshots=snapshots)
        await asyncio.to_thread(write_recovery_journal, self._journal_dir, journal)


def _verify_blobs(directory: Path) -> None:
    """Raise ShoalError unless each file is named after its digest, which the image store takes for granted."""
    for path in directory.iterdir():
        if path.is_file() and not path.is_symlink():
            with path.open("rb") as file:
                if hashlib.file_digest(file, "sha256").hexdigest() == path.name:
                    continue
        raise ShoalError(f"image blob {path.name} in the backup is corrupt: choose an older backup with --at")


async def _measure_snapshots(plan: RecoveryPlan, volumes: Iterable[VolumeSource]) -> int:
    """Return the size of the cluster's snapshot and of the volumes in bytes."""
    by_repository = {plan.repository: [plan.snapshot]}
    for listing, snapshot in volumes:
        by_repository.setdefault(listing.repository, []).append(snapshot)
    return sum(await _run_concurrently([repo.restore_size(*items) for repo, items in by_repository.items()]))


async def _run_concurrently(jobs: Sequence[Coroutine[Any, Any, T]]) -> list[T]:
    """Run a few jobs at a time. The first error cancels the others and is raised."""
    slots = asyncio.Semaphore(MAX_CONCURRENT_RESTICS)

    async def run(job: Coroutine[Any, Any, T]) -> T:
        async with slots:
            return await job

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run(job)) for job in jobs]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    finally:
        for job in jobs:
            job.close()  # some may never have started
    return [task.result() for task in tasks]


def _summarize_plan(plan: RecoveryPlan, size: int, space_warning: str) -> RecoverySummary:
    return RecoverySummary(
        cluster_id=backed_up_cluster_id(plan.snapshot),
        time=plan.snapshot.time,
        counts=plan.counts,
        size=size,
        space_warning=space_warning,
        blocks_outbound=plan.blocks_outbound,
        backup_id=plan.backup_id,
        other_backup_ids=plan.other_backup_ids,
        volumes=[
            *(PlannedVolume(name=name, snapshot=item.id, time=item.time) for name, (_, item) in plan.volumes.items()),
            *(PlannedVolume(name=name, skip_reason=reason) for name, reason in sorted(plan.skip_reasons.items())),
        ],
        stopped_services={**plan.stopped_services},
    )
