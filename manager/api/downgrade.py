"""Prepares for a downgrade by deleting nonessential records that an older release cannot read."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.model import SlotPin, Stack, VolumePlacement
from common.model.feature_gates import (
    CONTAINER_EXTENSIONS,
    RECEIVERS,
    SLOT_PINS,
    STACK_VARIABLES,
    USERS,
    VOLUME_PLACEMENTS,
    WEB,
)
from manager.api.base import Endpoints
from manager.store.base import Change, DeleteObject, StoreView
from manager.validation.version_skew import describe_unreadable_objects

PATH = "/shoal/v1/cluster/forget"


class DowngradeApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.prepare_downgrade)]

    async def prepare_downgrade(self, _: web.Request) -> web.Response:
        """Delete stack records, volume placements and slot pins.

        In the response, `Forgotten` describes what was deleted. `Left` describes the objects that the user must remove manually.
        """
        return http.json_response(await self._context.transact(_downgrade_changes))


def _downgrade_changes(view: StoreView) -> tuple[Sequence[Change], dict[str, str]]:
    response = {
        "Forgotten": describe_unreadable_objects(view, (USERS, RECEIVERS, WEB, STACK_VARIABLES)),
        "Left": describe_unreadable_objects(view, (CONTAINER_EXTENSIONS[0], VOLUME_PLACEMENTS, SLOT_PINS)),
    }
    records: list[Stack | VolumePlacement | SlotPin] = [
        *view.all(Stack),
        *view.all(VolumePlacement),
        *view.all(SlotPin),
    ]
    return [*map(DeleteObject, records)], response
