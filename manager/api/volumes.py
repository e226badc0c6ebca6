"""Volumes of the whole cluster: which node has which, whose they are, and their way to another node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common import caller, http
from common.caller import DEPLOY
from common.errors import Conflict, NotFound
from common.ids import object_id
from common.model import EPOCH, Cluster, Node, Service, Volume, VolumeHome, VolumeSpec, VolumeState
from common.model.base import EngineSpec
from common.model.beyond import HOMES
from common.sizes import size
from manager.api.context import Endpoints
from manager.loops.moves import asked
from manager.scheduler.copies import has_room, may_hold, no_place, size_of
from manager.scheduler.filters import node_allows
from manager.state.homes import can_give, home_of, is_ready, mounted, party, users
from manager.state.lookup import find, node_name
from manager.state.seen import Owners
from manager.store.base import Change, Put, View
from manager.validation.releases import check_managers

PATH = "/shoal/v1/cluster/volumes"


class Move(EngineSpec, frozen=True, kw_only=True):
    """`node`: name or id."""

    node: str


class Settings(EngineSpec, frozen=True, kw_only=True):
    """`homes`: volumes of all services have homes, not only those of `shoal up`."""

    homes: bool


class Volumes(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        one = f"{PATH}/{{name}}"
        return [
            web.get(PATH, self.list),
            web.post(PATH, self.set),
            web.delete(one, self.remove),
            web.post(f"{one}/move", self.move),
        ]

    async def list(self, _: web.Request) -> web.Response:
        """As nodes tell. A user of stacks sees those of his."""
        asker, view = caller.present(), self._context.store.view()
        owners = Owners(view, asker.stacks)
        names = sorted({*view.sizes(Node, "volume"), *(home.spec.name for home in view.all(VolumeHome))})
        if asker.role == DEPLOY:
            names = [name for name in names if owners.of_name(name) in asker.stacks]
        services = _services(view)
        return http.answer([_shown(view, name, services.get(name, ())) for name in names])

    async def set(self, request: web.Request) -> web.Response:
        given = await http.body(request, Settings)

        def change(view: View) -> tuple[Sequence[Change], None]:
            check_managers(view, HOMES, "homes of volumes")
            cluster = next(iter(view.all(Cluster)))
            return [Put(replace(cluster, homes=given.homes))] if cluster.homes != given.homes else [], None

        return await self._carry_out(change)

    async def remove(self, request: web.Request) -> web.Response:
        """From all nodes, with its copies; from those that are down when they are back."""
        name = request.match_info["name"]
        return await self._carry_out(lambda view: (_removed(view, name), None))

    async def move(self, request: web.Request) -> web.Response:
        given, name = await http.body(request, Move), request.match_info["name"]
        return await self._carry_out(lambda view: (sent_to(view, name, given.node), None))


def _removed(view: View, name: str) -> Sequence[Change]:
    if home_of(view, name) is None and not view.size(Node, "volume", name):
        raise NotFound(f"no such volume: {name}", ("volume", name))
    if found := sorted(service.spec.name for service in view.all(Service) if name in mounted(view, service)):
        raise Conflict(f"volume {name} is in use by service {', '.join(found)}: remove it first", ("volume", name))
    known = view.find(Volume, "name", name.lower())
    return [] if known else [Put(Volume(id=object_id(), spec=VolumeSpec(name=name)))]


def sent_to(view: View, name: str, wanted: str) -> Sequence[Change]:
    """The volume is to be on this node, and so are those that tasks mount with it. Raises NotFound, Conflict."""
    home, node = home_of(view, name), find(view, Node, wanted)
    if home is None:
        if not view.size(Node, "volume", name):
            raise NotFound(f"no such volume: {name}", ("volume", name))
        raise Conflict(f"volume {name} is not kept by the cluster: no service of `shoal up` uses it", ("volume", name))
    changes = []
    for one in party(view, home):
        if one is home or one.moving or can_give(view, one):
            if node.id != one.node_id:
                _check_way(view, one, node)
            after = asked(view, one, node.id)
            if (after.moving, one.closed, one.note) != (one.moving, False, ""):
                changes.append(Put(after))
    return changes


def _check_way(view: View, home: VolumeHome, node: Node) -> None:
    name, about = node_name(node), ("volume", home.spec.name)
    if not is_ready(view, home.node_id):
        raise Conflict(f"volume {home.spec.name} is on a node that is down: nobody could give it away", about)
    if not may_hold(node):
        state = node.status.state if node.status.state != "ready" else node.spec.availability
        why = f"it is in state {state}" if state != "active" else "it has an earlier release of Shoal: upgrade it first"
        raise Conflict(f"node {name} takes no volumes now: {why}", about)
    if not has_room(home, node):
        needed, free = size(size_of(home), 3), size(node.description.room or 0, 3)
        raise Conflict(
            f"node {name} has no room for the volume: it takes {needed}, about {free} may be used there", about
        )
    for service, _ in users(view, home.spec.name):
        if not node_allows(node, service.spec.task_template):
            raise Conflict(
                f"service {service.spec.name}, which uses the volume, may not run on node {name}: see its placement",
                about,
            )


def _shown(view: View, name: str, services: Iterable[str]) -> dict[str, Any]:
    home = home_of(view, name)
    found = {node.id: node for node in view.find(Node, "volume", name)}
    shown = {
        "Name": name,
        "Home": _name(view, home.node_id) if home else "",
        "Nodes": [
            {"Name": node_name(node), "State": node.status.state} for node in sorted(found.values(), key=node_name)
        ],
        "Services": sorted(services),
    }
    return shown | (_data(view, home) if home else {})


def _data(view: View, home: VolumeHome) -> dict[str, Any]:
    """`Copies` wanted, and those that there are: their data is of the moment `Taken`."""
    own = home.states.get(home.node_id, VolumeState())
    copies = {id: home.states.get(id, VolumeState()) for id in (*home.copies, *home.states) if id != home.node_id}
    return {
        "HomeID": home.node_id,
        "Size": size_of(home),
        "Wanted": home.spec.copies,
        "Copies": [
            {"Node": _name(view, id), "State": _state(view, id), "Taken": state.taken if state.taken != EPOCH else None}
            for id, state in copies.items()
            if id in home.copies or state.taken != EPOCH
        ],
        "Aside": [{"Node": _name(view, id), "Name": name} for id, state in home.states.items() for name in state.aside],
        "Moving": _name(view, home.moving),
        "Closed": home.closed,
        "Note": home.note,
        "Trouble": next(
            filter(None, (*(state.trouble for state in (own, *copies.values())), no_place(view, home))), ""
        ),
        "Target": home.spec.backup.to if home.spec.backup else "",
        "BackedUp": own.backed_up if own.backed_up != EPOCH else None,
        "Saving": {"Since": own.saving, "Percent": own.saved} if own.saving != EPOCH else None,
    }


def _name(view: View, id: str) -> str:
    node = view.get(Node, id) if id else None
    return node_name(node) if node else ""


def _state(view: View, id: str) -> str:
    node = view.get(Node, id)
    return node.status.state if node else "removed"


def _services(view: View) -> dict[str, set[str]]:
    """Names of services by the volumes that their tasks mount."""
    found: dict[str, set[str]] = {}
    for service in view.all(Service):
        for name in mounted(view, service):
            found.setdefault(name, set()).add(service.spec.name)
    return found
