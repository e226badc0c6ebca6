"""Endpoints that show, configure and request the check for outdated images, which manager/controllers/image_check.py runs."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import optional_timestamp_json
from common.errors import Conflict
from common.model import Cluster, Service
from common.model.base import Spec
from common.responses.image_updates import ImageCheckJson
from manager.api.base import Endpoints
from manager.state.backups.rehearsal import REHEARSAL_REASON, is_rehearsal
from manager.state.cluster_version import check_cluster_version
from manager.store.base import Change, PutObject, StoreView

PATH = "/shoal/v1/cluster/image-check"


class ImageCheckRequest(Spec, frozen=True, kw_only=True):
    """`now` requests one check. `daily` turns the daily check on or off, and None leaves that setting unchanged."""

    now: bool = False
    daily: bool | None = None


class ImageCheckApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show), web.post(PATH, self.configure)]

    async def show(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/image-check`: Returns the last [image check](../guides/image-updates.md)."""
        return http.json_response(_image_check_json(next(iter(self._context.view.all(Cluster)))))

    async def configure(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/image-check`: Requests an image check with the body `{"Now": true}`. `{"Daily": false}` turns
        the daily one off, and clears its notices.
        """
        body = await http.read_json(request, ImageCheckRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], ImageCheckJson]:
            check_cluster_version(view, "0.9.0", "the image check", only_managers=True)
            cluster = next(iter(view.all(Cluster)))
            changed = cluster
            if body.daily is not None:
                changed = replace(changed, skips_image_checks=not body.daily)
            if body.now:
                if is_rehearsal(view):
                    raise Conflict(f"cannot check images, because {REHEARSAL_REASON}: check them in the real cluster")
                status = changed.image_check
                changed = replace(changed, image_check=replace(status, requests=status.requests + 1))

            changes = [PutObject(changed)] if changed != cluster else []
            if body.daily is False:
                outdated = (service for service in view.all(Service) if service.image_updates)
                changes += (PutObject(replace(service, image_updates=[])) for service in outdated)
            return changes, _image_check_json(changed)

        return http.json_response(await self._context.transact(build))


def _image_check_json(cluster: Cluster) -> ImageCheckJson:
    status = cluster.image_check
    return {
        "Daily": not cluster.skips_image_checks,
        "CheckedAt": optional_timestamp_json(status.checked_at),
        "IsPending": status.requests > status.served,
        "Errors": status.errors,
    }
