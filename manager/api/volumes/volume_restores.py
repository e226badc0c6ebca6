"""Endpoints that begin, show and cancel in-place restores. The local daemon begins one after it has found the backup."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict, NotFound
from common.ids import random_object_id
from common.model.volume_restore import STOPPING, VolumeRestore
from common.protocol.backup_api import BEGIN_RESTORE_PATH, BeginRestoreRequest
from common.responses.backups import RestoreIdJson, RestoreJson
from manager.api.base import Endpoints
from manager.stacks.variables.changed_passwords import describe_changed_passwords
from manager.stacks.volumes.volume_restore import begin_restore, find_restore_blockers, store_restore
from manager.state.lookup import summarize_names
from manager.state.volumes.volume_restores import active_restores, find_restore
from manager.store.base import Change, StoreView

PATH = "/shoal/v1/cluster/restores/{id}"  # or a volume's name, for its latest restore


class VolumeRestoresApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(BEGIN_RESTORE_PATH, self.begin), web.get(PATH, self.inspect), web.delete(PATH, self.cancel)]

    async def begin(self, request: web.Request) -> web.Response:
        """Begin a restore, or return the active one if it restores the same snapshot."""
        body = await http.read_json(request, BeginRestoreRequest)
        id = random_object_id()
        sealed = self._context.vault.seal(id, msgspec.json.encode(body.target))
        restore = VolumeRestore(
            id=id,
            volume=body.volume,
            node_id=body.node_id,
            snapshot=body.snapshot,
            taken_at=body.taken_at,
            state=STOPPING,
            sealed_target=sealed,
            use_reserve=body.use_reserve,
        )

        def build(view: StoreView) -> tuple[Sequence[Change], str]:
            for other in active_restores(view):
                if (other.volume, other.node_id, other.snapshot) == (body.volume, body.node_id, body.snapshot):
                    return [], other.id
            return begin_restore(view, restore), id

        response: RestoreIdJson = {"ID": await self._context.transact(build)}
        return http.json_response(response)

    async def inspect(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/restores/ID`: Returns an in-place restore. A volume's name in place of `ID` selects that
        volume's latest restore. `State` is `stopping`, `restoring`, `restored` or `failed`, and `Message` has the progress or
        the error.
        """
        view = self._context.view
        restore = _require_restore(view, request.match_info["id"])
        response = _restore_json(view, restore)
        if warning := describe_changed_passwords(view, self._context.vault, restore):
            response["Warning"] = warning
        return http.json_response(response)

    async def cancel(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/restores/ID`: Cancels an in-place restore. A volume's name in place of `ID` selects that
        volume's latest restore.
        """

        def build(view: StoreView) -> tuple[Sequence[Change], str]:
            restore = _require_restore(view, request.match_info["id"])
            if not restore.is_active:
                raise Conflict(
                    f"the restore of volume {restore.volume} has already ended: {restore.error or restore.state}"
                )
            return [store_restore(view, replace(restore, canceled=True))], restore.id

        response: RestoreIdJson = {"ID": await self._context.transact(build)}
        return http.json_response(response)


def _require_restore(view: StoreView, reference: str) -> VolumeRestore:
    if restore := find_restore(view, reference):
        return restore
    raise NotFound(f"no in-place restore found for {reference}")


def _restore_json(view: StoreView, restore: VolumeRestore) -> RestoreJson:
    return {
        "ID": restore.id,
        "Volume": restore.volume,
        "Snapshot": restore.snapshot,
        "State": restore.state,
        "Message": _describe_progress(view, restore) if restore.is_active else restore.error,
        "Restarted": restore.restarted,
    }


def _describe_progress(view: StoreView, restore: VolumeRestore) -> str:
    if restore.canceled:
        return "waiting for the node to abandon the restore"
    if blockers := find_restore_blockers(view, restore):
        return f"waiting for {summarize_names(sorted(blockers))} to stop"
    if restore.error:
        return f"retrying: {restore.error}"
    return f"reading the backup ({restore.percent}%)" if restore.percent else "reading the backup"
