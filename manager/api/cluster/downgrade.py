"""Prepares for a downgrade by deleting nonessential records that an older release cannot read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import web

from common.api import http
from common.model import SlotPin, Stack, VolumePlacement
from common.responses.cluster import DowngradeJson
from manager.api.base import Endpoints
from manager.store.base import Change, DeleteObject, StoreView
from manager.validation.version_skew import GATED_KINDS, describe_dashboard_domain, describe_objects

PATH = "/shoal/v1/cluster/forget"
_NONESSENTIAL_KINDS: tuple[type[Any], ...] = (Stack, VolumePlacement, SlotPin)


class DowngradeApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.prepare_downgrade)]

    async def prepare_downgrade(self, _: web.Request) -> web.Response:
        """Delete stack records, volume placements and slot pins.

        In the response, `Forgotten` describes what was deleted. `Left` describes the objects that the user must remove manually.
        """
        return http.json_response(await self._context.transact(_downgrade_changes))


def _downgrade_changes(view: StoreView) -> tuple[Sequence[Change], DowngradeJson]:
    other_kinds = [gated.kind for gated in GATED_KINDS if gated.kind not in _NONESSENTIAL_KINDS]
    response: DowngradeJson = {
        "Forgotten": describe_objects(view, _NONESSENTIAL_KINDS),
        "Left": " and ".join(filter(None, (describe_objects(view, other_kinds), describe_dashboard_domain(view)))),
    }
    return [DeleteObject(record) for kind in _NONESSENTIAL_KINDS for record in view.all(kind)], response
