"""Tells a node which of its volumes are referenced by services, so that a prune keeps those volumes."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.compose.names import VOLUMES_RENEWED_LABEL
from common.model import Service
from common.protocol.volume_references import PATH, VolumePruneCandidate, VolumeReferenceQuery
from manager.api.base import Endpoints
from manager.state.volume_references import find_referencing_services
from manager.store.base import StoreView


class VolumeReferencesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.list_referenced)]

    async def list_referenced(self, request: web.Request) -> web.Response:
        query = await http.read_json(request, VolumeReferenceQuery)
        await self._context.store.barrier()  # a stale view would let the node delete a new service's volume
        view = self._context.view
        return http.json_response([volume.name for volume in query.volumes if _is_referenced(view, volume)])


def _is_referenced(view: StoreView, volume: VolumePruneCandidate) -> bool:
    if not volume.service_id:
        return bool(find_referencing_services(view, volume.name))
    service = view.get(Service, volume.service_id)
    if service is None or service.pending_delete:
        return False
    # `up -V` abandons the anonymous volumes of earlier versions
    renewed = service.spec.labels.get(VOLUMES_RENEWED_LABEL, "")
    return not renewed.isdecimal() or volume.spec_version >= int(renewed)
