"""Whether this manager has anything to do beside answering requests. Its node lets it rest where it has not."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from common import http
from common.model import Cluster, Config, Network, Node, Secret, Stack, VolumeHome
from common.rest import PATH, Duty
from manager.api.context import Context, Endpoints
from manager.loops.driver import Driver
from manager.store.base import KINDS, OfRegistry, View

# Objects that only lie there. Any other kind keeps the manager at work, also one that is added later.
_STILL = Cluster | Node | Network | Secret | Config | Stack | VolumeHome | OfRegistry
_AT_WORK: list[Any] = [kind for kind in KINDS if not issubclass(kind, _STILL)]


class Rest(Endpoints):
    """`on_own_disk`: the state outlives this process, and nobody else changes it."""

    def __init__(self, context: Context, driver: Driver, *, on_own_disk: bool) -> None:
        super().__init__(context)
        self._driver = driver
        self._on_own_disk = on_own_disk

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.duty)]

    async def duty(self, _: web.Request) -> web.Response:
        context, view = self._context, self._context.store.view()
        session = context.dispatcher.is_told(context.node_id)
        idle = session and self._on_own_disk and self._driver.idle and is_still(view)
        networks = {network.id: network.spec.name for network in view.all(Network)}
        return http.answer(Duty(session=session, idle=idle, networks=networks))


def is_still(view: View) -> bool:
    """Whether all that the state holds stays as it is until somebody asks."""
    return (
        not any(map(view.count, _AT_WORK))
        and all(node.status.state == "ready" and not node.guests for node in view.all(Node))
        and not any(stack.follow for stack in view.all(Stack))
        and not any(home.spec.backup or home.leaving for home in view.all(VolumeHome))
    )
