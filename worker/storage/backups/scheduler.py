"""Runs scheduled backups for the volumes whose primary is this node, and applies their retention policies.

Backups to one target take turns (turns.py). One that has no space next to another's staging copy waits until that is removed.

The outcome of each backup is persisted. If that record is lost, or the volume came from another node, the time of the last backup
is read from the repository.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import aclosing, suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from common.aio.duties import attempt_duty, duty_ledger
from common.aio.keyed_tasks import KeyedTasks
from common.aio.supervise import describe_failure
from common.aio.timeouts import wait_event, wait_wall_clock
from common.clock import is_due, is_in_future
from common.errors import Conflict
from common.fs.durable import ensure_private_dir, write_file_atomically
from common.model import EPOCH, BackupSchedule, Target, VolumePlacement
from common.model.duty import Duty
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import SAVING_STATUS
from worker.storage.backups.retention import retry_while_repo_locked
from worker.storage.backups.staging import StagingSpaceInUse
from worker.storage.backups.timing import PRUNE_INTERVAL, BackupStatus, discard_future_times, next_backup_time
from worker.storage.backups.turns import BackupQueue

SPACE_RETRY_DELAY = 600.0  # seconds, after which a user may have freed some space

log = structlog.get_logger()


class ActiveBackupPlan(NamedTuple):
    """Pairs a backup plan that this node executes with its status."""

    plan: BackupSchedule
    status: BackupStatus


class BackupScheduler:
    """Runs scheduled backups. `on_change` is called when a schedule or its status changes."""

    def __init__(
        self,
        backups: BackupOperations,
        directory: Path,
        node_id: Callable[[], str],
        get_volume_epochs: Callable[[], Mapping[str, int]],
        clock: Callable[[], float] = time.time,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_change = on_change
        self.backups = backups
        self._file = directory / "plans.json"
        self._node_id = node_id
        self._get_volume_epochs = get_volume_epochs
        self._clock = clock
        self._placements: Mapping[str, VolumePlacement] = {}
        self._targets: Mapping[str, Target] = {}
        self._statuses = _load_statuses(self._file)
        self._last_maintenance_times: dict[str, float] = {}  # by target, since the daemon started
        self._reschedule = asyncio.Event()
        self._queues = defaultdict[str, BackupQueue](lambda: BackupQueue(on_change))  # by target
        self._space_waits: dict[str, str] = {}
        self._save_lock = asyncio.Lock()

    def set_desired(self, placements: Mapping[str, VolumePlacement], targets: Mapping[str, Target]) -> None:
        """Apply this node's assignments: placements by ID and targets by name."""
        if placements is not self._placements or targets is not self._targets:
            self._placements, self._targets = placements, targets
            self.backups.targets.assigned = {
                name: target for name, target in targets.items() if target.key or not target.nodes
            }
            self._reschedule.set()
            self._on_change()

    def active_plans(self) -> dict[str, ActiveBackupPlan]:
        """Return, by volume name, the plans of the volumes for which this node is the primary and holds current data."""
        epochs, local_id = self._get_volume_epochs(), self._node_id()
        plans = {}
        for placement in self._placements.values():
            plan, name = placement.spec.backup, placement.spec.name
            if plan and placement.primary == local_id and not placement.closed and epochs.get(name) == placement.epoch:
                plans[name] = ActiveBackupPlan(plan, self._ensure_status(name, plan))
        return plans

    def list_waits(self) -> dict[str, str]:
        """Return, by volume name, the volume whose backup keeps its own from starting."""
        waits = dict(self._space_waits)
        for queue in self._queues.values():
            waits |= queue.list_waits()
        return waits

    def _ensure_status(self, name: str, plan: BackupSchedule) -> BackupStatus:
        status, lineage = self._statuses.get(name), self.backups.volume_lineage(name)
        if status is None or status.target != plan.to or status.lineage not in ("", lineage):
            status = BackupStatus(target=plan.to, since=self._clock())
        self._statuses[name] = replace(discard_future_times(status, self._clock()), lineage=lineage)
        return self._statuses[name]

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            tasks = KeyedTasks("back up volume", self._wait_and_run_plan)
            while True:
                self._reschedule.clear()
                delay = inf  # wait_wall_clock caps the wait, so new volumes are still noticed
                plans = self.active_plans()
                duty_ledger().retain(Duty.VOLUME_BACKUP, plans)
                duty_ledger().retain(Duty.BACKUP_RETENTION, plans)
                for name, (plan, status) in plans.items():
                    if (remaining := next_backup_time(plan, name, status) - self._clock()) > 0:
                        delay = min(delay, remaining)
                    else:
                        tasks.start(group, name)
                await wait_wall_clock(delay, self._reschedule)

    async def _wait_and_run_plan(self, name: str) -> None:
        if (spec := next((p.spec for p in self._placements.values() if p.spec.name == name), None)) and spec.backup:
            try:
                async with self._queues[spec.backup.to].take_turn(
                    name, has_hooks=bool(spec.pre_copy or spec.post_copy)
                ):
                    if (active := self.active_plans().get(name)) and active.plan == spec.backup:
                        await self._run_plan(name, *active)
            except StagingSpaceInUse as shortage:
                await self._wait_for_space(name, shortage)
        self._reschedule.set()

    async def _wait_for_space(self, name: str, shortage: StagingSpaceInUse) -> None:
        log.info("backup waits for the space of another staging copy", volume=name, other=shortage.holder)
        self._space_waits[name] = shortage.holder
        self._on_change()
        try:
            await wait_event(SPACE_RETRY_DELAY, shortage.released)
        finally:
            del self._space_waits[name]
            self._on_change()

    async def _run_plan(self, name: str, plan: BackupSchedule, before: BackupStatus) -> None:
        started = self._clock()
        try:
            async with attempt_duty(Duty.VOLUME_BACKUP, name):
                is_first = not (before.last_success_at or before.last_attempt_at)
                if is_first and (last := await self._fetch_last_backup_time(name, plan)):
                    await self._record_status(name, replace(before, last_success_at=last))
                    return
                after = await self._back_up(name, plan, replace(before, last_attempt_at=started))
        except StagingSpaceInUse:
            duty_ledger().clear_failure(Duty.VOLUME_BACKUP, name)
            raise
        except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
            message = describe_failure(error)
            log.warning("backup failed", volume=name, target=plan.to, error=message)
            await self._record_status(
                name, replace(before, last_attempt_at=started, failures=before.failures + 1, error=message)
            )
        else:
            await self._record_status(name, after)
            self._queues[plan.to].request_retention(name)

        for volume in await self._queues[plan.to].claim_retention(name):
            await self._apply_and_record_retention(volume, plan.to)
        self._report_overdue_retention(plan.to)

    def _report_overdue_retention(self, target: str) -> None:
        """Report the policies that an upload keeps from being applied. The next attempt at each ends its report."""
        plans = self.active_plans()
        for name, uploader in self._queues[target].list_overdue_retention().items():
            if name in plans and plans[name].plan.to == target and plans[name].plan.keep:
                cause = f"it needs the repository's exclusive lock, and waits for the upload of volume {uploader}"
                duty_ledger().mark_stuck(Duty.BACKUP_RETENTION, name, cause)

    async def _apply_and_record_retention(self, name: str, target: str) -> None:
        """Apply the volume's current policy, which may have changed since its backup."""
        active = self.active_plans().get(name)
        if active is None or active.plan.to != target:
            return

        problem = await self._apply_retention(name, active.plan)
        status = self._statuses.get(name)
        if problem and status and not status.failures:
            await self._record_status(name, replace(status, error=problem))

    async def _fetch_last_backup_time(self, name: str, plan: BackupSchedule) -> float:
        """Return the time of the volume's last scheduled backup on any node, or 0 if there is none or it lies in the future."""
        await self.backups.ensure_repository(self._resolve_target(plan))
        snapshots, lineage = await self.backups.list_snapshots(plan.to, name), self.backups.volume_lineage(name)
        scheduled = (item for item in snapshots if self.backups.cluster_tag in item.tags)
        # A snapshot without an epoch is from an earlier release, which did not record the lineage.
        times = [item.time.timestamp() for item in scheduled if item.lineage == lineage or item.epoch is None]
        return times[-1] if times and not is_in_future(times[-1], self._clock()) else 0.0

    async def _back_up(self, name: str, plan: BackupSchedule, before: BackupStatus) -> BackupStatus:
        self._resolve_target(plan)
        size = 0
        async with aclosing(self.backups.back_up(name, plan.to, tag=self.backups.cluster_tag)) as messages:
            async for message in messages:
                size = message.get("aux", {}).get("Size", size)
                if message.get("status") == SAVING_STATUS:
                    self._queues[plan.to].report_upload(name)
        seconds = self._clock() - before.last_attempt_at
        log.info("backup completed", volume=name, target=plan.to, seconds=round(seconds, 1), size=size)
        return replace(before, last_success_at=before.last_attempt_at, seconds=seconds, size=size, failures=0, error="")

    def _resolve_target(self, plan: BackupSchedule) -> Target:
        """Return the plan's target. Raises NotFound, or Conflict if it has no key: no user would see a generated one."""
        target = self.backups.targets.find(plan.to)
        if not target.key:
            raise Conflict(
                f"backup target {plan.to} has no key: run `shoal volume target add NAME {plan.to}`, and use NAME in the backup schedule"
            )
        return target

    async def _apply_retention(self, name: str, plan: BackupSchedule) -> str:
        """Remove expired backups. Return an error message, or an empty string."""
        try:
            async with attempt_duty(Duty.BACKUP_RETENTION, name):
                await self._remove_expired_backups(name, plan)
        except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
            message = describe_failure(error)
            log.warning("failed to remove expired backups", volume=name, target=plan.to, error=message)
            return "" if isinstance(error, Conflict) else _describe_retention_failure(name, message)
        return ""

    async def _remove_expired_backups(self, name: str, plan: BackupSchedule) -> None:
        """Apply retention, and prune once a day.

        For a cluster-hosted repository, only remove stale locks from before a daemon restart. BackupRepoSync does the rest.
        """
        if self._resolve_target(plan).nodes:
            if plan.to not in self._last_maintenance_times:
                await self.backups.remove_stale_locks(plan.to)
                self._last_maintenance_times[plan.to] = self._clock()
            return

        await retry_while_repo_locked(lambda: self.backups.apply_retention(name, plan.to, plan.keep))
        if plan.keep and is_due(self._last_maintenance_times.get(plan.to, 0.0), PRUNE_INTERVAL, self._clock()):
            await retry_while_repo_locked(lambda: self.backups.prune_if_responsible(plan.to))
            self._last_maintenance_times[plan.to] = self._clock()

    async def _record_status(self, name: str, status: BackupStatus) -> None:
        """Record a volume's backup status. Write errors are only logged, so that a full disk does not stop backups."""
        self._statuses = {volume: self._statuses[volume] for volume in self.active_plans()} | {name: status}
        self._on_change()
        try:
            async with self._save_lock:
                await asyncio.to_thread(_save_statuses, self._file, {**self._statuses})
        except OSError as error:
            log.warning("failed to persist backup status", error=str(error))


def _describe_retention_failure(name: str, cause: str) -> str:
    last_success_at = duty_ledger().last_success(Duty.BACKUP_RETENTION, name)
    if last_success_at != EPOCH:
        cause += f"; retention last succeeded on {last_success_at:%Y-%m-%d %H:%M} UTC"
    return f"failed to remove expired backups: {cause}"


def _load_statuses(file: Path) -> dict[str, BackupStatus]:
    """Load the statuses, or return {} if the file is unreadable. The scheduler then queries the repositories."""
    with suppress(OSError, msgspec.MsgspecError):
        return msgspec.json.decode(file.read_bytes(), type=dict[str, BackupStatus])
    return {}


def _save_statuses(file: Path, statuses: Mapping[str, BackupStatus]) -> None:
    ensure_private_dir(file.parent)
    write_file_atomically(file, msgspec.json.encode(statuses))
