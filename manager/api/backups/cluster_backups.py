"""Endpoints for the cluster's backup schedule. The leader takes the backups (manager/controllers/cluster_backups.py)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict, InvalidArgument, NotFound, errors_of_field
from common.model import BackupSchedule, Cluster, ClusterBackupPlan, ClusterBackupStatus
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT, REHEARSAL_IS_READ_ONLY
from common.model.target import NODES_PREFIX
from common.notation.backups import format_backup_label
from common.protocol.cluster_recovery import (
    BACKUP_SCHEDULE_PATH,
    BackupScheduleResponse,
    SetBackupScheduleRequest,
    UpdateBackupScheduleRequest,
)
from manager.api.backups.schedule_update import apply_schedule_update
from manager.api.base import Endpoints
from manager.state.backups.backup_targets import find_backup_target
from manager.store.base import Change, PutObject, StoreView

MAX_PASSPHRASE_SIZE = 4096  # bytes


class ClusterBackupScheduleApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(BACKUP_SCHEDULE_PATH, self.inspect),
            web.post(BACKUP_SCHEDULE_PATH, self.set_schedule),
            web.delete(BACKUP_SCHEDULE_PATH, self.remove),
            web.post(f"{BACKUP_SCHEDULE_PATH}/run", self.request_backup),
            web.post(f"{BACKUP_SCHEDULE_PATH}/update", self.update_schedule),
        ]

    async def inspect(self, _: web.Request) -> web.Response:
        return _schedule_response(_require_cluster(self._context.view))

    async def set_schedule(self, request: web.Request) -> web.Response:
        """Create or replace the schedule, and request a backup."""
        body = await http.read_json(request, SetBackupScheduleRequest)
        _check_schedule(body.schedule)
        return await self._save_schedule(lambda _: body.schedule, body.passphrase)

    async def update_schedule(self, request: web.Request) -> web.Response:
        """Change only the given settings, and request a backup."""
        body = await http.read_json(request, UpdateBackupScheduleRequest)
        return await self._save_schedule(
            lambda current: apply_schedule_update(current, body), body.passphrase.encode() or None
        )

    async def _save_schedule(
        self, build_schedule: Callable[[BackupSchedule | None], BackupSchedule], new_passphrase: bytes | None
    ) -> web.Response:
        if len(new_passphrase or b"") > MAX_PASSPHRASE_SIZE:
            raise InvalidArgument(f"the passphrase is longer than {MAX_PASSPHRASE_SIZE} bytes", field="Passphrase")
        sealed = new_passphrase and self._context.vault.seal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, new_passphrase)

        def edit(view: StoreView, cluster: Cluster) -> Cluster:
            if cluster.is_rehearsal:
                raise Conflict(REHEARSAL_IS_READ_ONLY)
            schedule = build_schedule(cluster.backup_plan.schedule if cluster.backup_plan else None)
            with errors_of_field("To"):
                _check_target(view, cluster, schedule)
            old = cluster.backup_plan or ClusterBackupPlan(schedule=schedule)
            passphrase = old.passphrase if sealed is None else sealed
            return _with_backup_request(cluster, replace(old, schedule=schedule, passphrase=passphrase, since=view.now))

        return _schedule_response(await self._update_cluster(edit))

    async def request_backup(self, _: web.Request) -> web.Response:
        cluster = await self._update_cluster(lambda _, cluster: _with_backup_request(cluster, _require_plan(cluster)))
        return _schedule_response(cluster)

    async def remove(self, _: web.Request) -> web.Response:
        def edit(_: StoreView, cluster: Cluster) -> Cluster:
            _require_plan(cluster)
            return replace(cluster, backup_plan=None, backup_status=ClusterBackupStatus())

        await self._update_cluster(edit)
        return http.empty_response()

    async def _update_cluster(self, edit: Callable[[StoreView, Cluster], Cluster]) -> Cluster:
        def build(view: StoreView) -> tuple[Sequence[Change], Cluster]:
            updated = edit(view, _require_cluster(view))
            return [PutObject(updated)], updated

        return await self._context.transact(build)


def _check_schedule(schedule: BackupSchedule) -> None:
    try:
        format_backup_label({"to": schedule.to, "every": f"{schedule.every}ns", "keep": schedule.keep})
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


def _check_target(view: StoreView, cluster: Cluster, schedule: BackupSchedule) -> None:
    target = find_backup_target(view, schedule.to)
    if target is None and not cluster.implicit:  # the daemon of a standalone node stores its targets itself
        raise NotFound(
            f"backup target {schedule.to!r} not found: add it with `shoal volume target add`", ("target", schedule.to)
        )
    if target is not None and target.spec.repository.startswith(NODES_PREFIX):
        raise InvalidArgument(
            f"backup target {schedule.to} is stored on the cluster's nodes and would be lost with them: choose a target outside the cluster"
        )


def _with_backup_request(cluster: Cluster, plan: ClusterBackupPlan) -> Cluster:
    return replace(cluster, backup_plan=replace(plan, requests=plan.requests + 1))


def _require_cluster(view: StoreView) -> Cluster:
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is None:
        raise NotFound("the cluster is not initialized yet: try again")
    return cluster


def _require_plan(cluster: Cluster) -> ClusterBackupPlan:
    if cluster.backup_plan is None:
        raise NotFound("the cluster has no backup schedule: create one with `shoal cluster backup-schedule set TARGET`")
    return cluster.backup_plan


def _schedule_response(cluster: Cluster) -> web.Response:
    plan = _require_plan(cluster)
    return http.json_response(
        BackupScheduleResponse(
            schedule=plan.schedule,
            has_passphrase=bool(plan.passphrase),
            requests=plan.requests,
            status=cluster.backup_status,
        )
    )
