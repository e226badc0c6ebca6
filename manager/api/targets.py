"""Targets of backups for the whole cluster, as this manager's node keeps and uses them for its users (common/saving.py)."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common import http
from common.errors import Conflict, NotFound
from common.model import BackupTarget, Node, Target, VolumeState
from common.model.beyond import TARGETS as FIELD
from common.reach import NodePlace
from common.saving import HOME, TARGETS, WORK, Restored, Site, Work
from manager.api.context import Endpoints
from manager.api.whereabouts import fields_of
from manager.loops.moves import succeeded
from manager.state.homes import described, home_of, is_ready
from manager.state.lookup import find, node_name
from manager.state.targets import followers, identified, opened, sealed, shown, target_of
from manager.store.base import Change, Delete, Put, View
from manager.validation.releases import check_managers

MOST = 50


class Targets(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(TARGETS, self.list),
            web.post(TARGETS, self.create),
            web.delete(f"{TARGETS}/{{name}}", self.remove),
            web.post(WORK, self.locate),
            web.post(HOME, self.settle),
        ]

    async def list(self, _: web.Request) -> web.Response:
        view = self._context.view
        return http.answer([shown(view, target.spec) for target in view.all(BackupTarget)])

    async def create(self, request: web.Request) -> web.Response:
        target = identified(self._context.view, await http.body(request, Target))
        made = sealed(self._context.vault, target)

        def build(view: View) -> tuple[Sequence[Change], None]:
            if target_of(view, target.name):
                raise Conflict(
                    f"a target named {target.name} is there already: remove it first, or choose another name"
                )
            if view.count(BackupTarget) >= MOST:
                raise Conflict(f"there are {MOST} targets already, and no more are possible: remove one")
            check_managers(view, FIELD, "targets of backups")
            return [Put(made)], None

        return await self._carry_out(build, 201)

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]

        def build(view: View) -> tuple[Sequence[Change], None]:
            if (target := target_of(view, name)) is None:
                raise NotFound(f"no target is named {name!r}: `shoal volume target ls` shows all", ("target", name))
            if volumes := [home.spec.name for home in followers(view, name)]:
                raise Conflict(
                    f"volumes are saved to target {name} by a plan ({', '.join(volumes[:5])}): change that first"
                )
            return [Delete(target)], None

        return await self._carry_out(build)

    async def locate(self, request: web.Request) -> web.Response:
        """Raises NotFound, Conflict."""
        work, view = await http.body(request, Work), self._context.view
        home = home_of(view, work.volume) if work.volume else None
        plan = home.spec.backup if home else None
        target = target_of(view, work.target or (plan.to if plan else ""))
        node = find(view, Node, work.node) if work.node else node_with(view, work, self._context.node_id)
        if work.restored:
            check_restored(view, work.restored, node.id if node else self._context.node_id)
        return http.answer(
            Site(
                place=NodePlace(**fields_of(self._context, node)) if node else None,
                target=opened(view, self._context.vault.unseal, target) if target else None,
            )
        )

    async def settle(self, request: web.Request) -> web.Response:
        """A volume that was restored has its home there from now on; what the former one has is set aside when that returns."""
        made = await http.body(request, Restored)
        return await self._carry_out(lambda view: (restored_on(view, made.volume, made.node_id), None))


def restored_on(view: View, name: str, node_id: str) -> Sequence[Change]:
    """Raises Conflict."""
    check_restored(view, name, node_id)
    home = home_of(view, name)
    if home is None or home.node_id == node_id:
        return []
    states = {home.node_id: VolumeState(number=home.number), **home.states}
    return [Put(succeeded(replace(home, states=states), node_id))]


def check_restored(view: View, name: str, node_id: str) -> None:
    """Raises Conflict where another node has the volume's home, or the node is away."""
    home, node = home_of(view, name), view.get(Node, node_id)
    if home and home.node_id != node_id and is_ready(view, home.node_id):
        where = described(view, (home.node_id,))
        raise Conflict(
            f"volume {name} is at home on {where}: restore it there, or choose another name by --to", ("volume", name)
        )
    if node and node.status.state != "ready":
        raise Conflict(f"node {node_name(node)} is {node.status.state}: choose another one by --on", ("node", node_id))


def node_with(view: View, work: Work, own: str) -> Node | None:
    """The volume's home; where it has none the node that has it, `own` before others. Raises NotFound, Conflict."""
    home = home_of(view, work.volume) if work.volume else None
    if home is not None and (node := view.get(Node, home.node_id)):
        return node
    found = view.find(Node, "volume", work.volume) if work.volume else ()
    if not found or any(node.id == own for node in found):
        return None
    if len(found) > 1 and work.strict:
        names = ", ".join(sorted(map(node_name, found)))
        raise Conflict(
            f"several nodes have a volume {work.volume}: choose one by --on: {names}", ("volume", work.volume)
        )
    return found[0]
