"""Endpoints for the cluster's backup schedule. The leader takes the backups (manager/controllers/cluster_backups.py)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict, InvalidArgument, NotFound, errors_of_field
from common.model import BackupSchedule, BackupTarget, Cluster, ClusterBackupPlan, ClusterBackupStatus
from common.model.cluster_backups import REHEARSAL_IS_READ_ONLY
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
from manager.state.backups.backup_targets import find_backup_target, unseal_backup_key, with_new_passphrase
from manager.state.backups.cluster_backup_plan import check_plan_change, read_own_passphrase, with_passphrase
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
        """`GET /shoal/v1/cluster/backup/schedule`: Returns the schedule of cluster backups."""
        return self._respond(_require_cluster(self._context.view))

    async def set_schedule(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/backup/schedule`: Creates or replaces the schedule, and requests a backup. With `NewKey`, the
        response has the target's [new `Key`](backups.md#keys).
        """
        body = await http.read_json(request, SetBackupScheduleRequest)
        _check_schedule(body.schedule)
        if body.new_key and body.passphrase:
            raise InvalidArgument("a new key and a passphrase are mutually exclusive: omit one of them")
        passphrase = b"" if body.new_key else body.passphrase
        return await self._save_schedule(lambda _: body.schedule, passphrase, new_key=body.new_key)

    async def update_schedule(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/backup/schedule/update`: Creates the schedule or changes only the given settings, and
        requests a backup. `To`, `Every` (`"6h"`), `Keep` (`"last=8,daily=7"`, or `""` for all) and `Passphrase` are text. To
        change the target or retention, pass the `Schedule` that you read as `Previous`. The status is 409 if either has changed
        since.
        """
        body = await http.read_json(request, UpdateBackupScheduleRequest)
        return await self._save_schedule(
            lambda current: apply_schedule_update(current, body), body.passphrase.encode() or None
        )

    async def _save_schedule(
        self,
        build_schedule: Callable[[BackupSchedule | None], BackupSchedule],
        new_passphrase: bytes | None,
        *,
        new_key: bool = False,
    ) -> web.Response:
        if len(new_passphrase or b"") > MAX_PASSPHRASE_SIZE:
            raise InvalidArgument(f"the passphrase is longer than {MAX_PASSPHRASE_SIZE} bytes", field="Passphrase")
        vault = self._context.vault

        def build(view: StoreView) -> tuple[Sequence[Change], tuple[Cluster, str]]:
            cluster = _require_cluster(view)
            if cluster.is_rehearsal:
                raise Conflict(REHEARSAL_IS_READ_ONLY)
            old = cluster.backup_plan
            schedule = build_schedule(old.schedule if old else None)
            with errors_of_field("To"):
                target = _find_target(view, cluster, schedule)

            changes: list[Change] = []
            key = ""
            if new_key:
                if target is None:
                    raise InvalidArgument("a node outside a cluster sends its keys to no worker: omit --new-key")
                target = with_new_passphrase(vault, target)
                changes.append(PutObject(target))
                key = unseal_backup_key(vault, target).format()

            own_passphrase = read_own_passphrase(view, vault, old) if new_passphrase is None else new_passphrase
            plan = ClusterBackupPlan(schedule=schedule, since=view.now, requests=old.requests if old else 0)
            plan = with_passphrase(vault, plan, own_passphrase, target)
            check_plan_change(view, old, plan)
            updated = _with_backup_request(cluster, plan)
            return [*changes, PutObject(updated)], (updated, key)

        return self._respond(*await self._context.transact(build))

    async def request_backup(self, _: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/backup/schedule/run`: Requests a cluster backup now."""
        cluster = await self._update_cluster(lambda _, cluster: _with_backup_request(cluster, _require_plan(cluster)))
        return self._respond(cluster)

    async def remove(self, _: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/backup/schedule`: Removes the schedule."""

        def edit(_: StoreView, cluster: Cluster) -> Cluster:
            _require_plan(cluster)
            return replace(cluster, backup_plan=None, declines_backups=True, backup_status=ClusterBackupStatus())

        await self._update_cluster(edit)
        return http.empty_response()

    async def _update_cluster(self, edit: Callable[[StoreView, Cluster], Cluster]) -> Cluster:
        def build(view: StoreView) -> tuple[Sequence[Change], Cluster]:
            updated = edit(view, _require_cluster(view))
            return [PutObject(updated)], updated

        return await self._context.transact(build)

    def _respond(self, cluster: Cluster, key: str = "") -> web.Response:
        plan = _require_plan(cluster)
        return http.json_response(
            BackupScheduleResponse(
                schedule=plan.schedule,
                has_passphrase=bool(read_own_passphrase(self._context.view, self._context.vault, plan)),
                requests=plan.requests,
                status=cluster.backup_status,
                key=key,
            )
        )


def _check_schedule(schedule: BackupSchedule) -> None:
    try:
        format_backup_label({"to": schedule.to, "every": f"{schedule.every}ns", "keep": schedule.keep})
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


def _find_target(view: StoreView, cluster: Cluster, schedule: BackupSchedule) -> BackupTarget | None:
    """Return the schedule's target, or None on a standalone node. Raises NotFound or InvalidArgument."""
    target = find_backup_target(view, schedule.to)
    if target is None and not cluster.implicit:  # the daemon of a standalone node stores its targets itself
        raise NotFound(
            f"backup target {schedule.to!r} not found: add it with `shoal volume target add`", ("target", schedule.to)
        )
    if target is not None and target.spec.repository.startswith(NODES_PREFIX):
        raise InvalidArgument(
            f"backup target {schedule.to} is stored on the cluster's nodes and would be lost with them: choose a target outside the cluster"
        )
    return target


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
