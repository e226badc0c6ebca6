"""Endpoints that plan, start and configure task rebalancing."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.model import Cluster, Node
from common.model.base import Spec
from common.responses.cluster import BalanceJson, TaskMoveJson
from manager.api.base import Endpoints
from manager.scheduling.scheduler.balance import TaskMove, plan_rebalance_moves
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.lookup import node_name
from manager.store.base import Change, PutObject, StoreView

PATH = "/shoal/v1/cluster/balance"
MAX_LISTED_MOVES = 100


class RebalanceRequest(Spec, frozen=True, kw_only=True):
    """A request to start or configure rebalancing.

    `now` moves tasks until the cluster is balanced. `always` enables rebalancing whenever a node joins or recovers, and None leaves
    that setting unchanged.
    """

    now: bool = False
    always: bool | None = None


class RebalanceApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show), web.post(PATH, self.configure)]

    async def show(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/balance`: Returns the state of [rebalancing](cluster.md#rebalancing). `plan=1` also lists the
        next 100 task moves, which requires a scan of all tasks.
        """
        view = self._context.view
        cluster = next(iter(view.all(Cluster)))
        response: BalanceJson = {
            "Always": cluster.auto_rebalance or cluster.auto_rebalance_stateless,
            "UnderWay": cluster.rebalancing_since is not None,
        }
        if http.query_bool(request, "plan"):
            response["Moves"] = [
                _move_json(view, move)
                for move in plan_rebalance_moves(view, NodeLoadCache().node_loads(view), MAX_LISTED_MOVES)
            ]
        return http.json_response(response)

    async def configure(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/balance`: Starts rebalancing. The body `{"Now": true}` rebalances once, and
        `{"Always": true}` rebalances whenever a node joins or recovers.
        """
        body = await http.read_json(request, RebalanceRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            cluster = next(iter(view.all(Cluster)))
            changed = cluster
            if body.always is not None:
                changed = replace(changed, auto_rebalance=body.always, auto_rebalance_stateless=False)
            if body.now:
                changed = replace(changed, rebalancing_since=view.now, rebalancing_stateless_only=False)
            return [PutObject(changed)] if changed != cluster else [], None

        return await self._commit_and_respond(build)


def _move_json(view: StoreView, move: TaskMove) -> TaskMoveJson:
    source, target = (view.get(Node, id) for id in (move.task.node_id, move.node_id))
    return {
        "ID": move.task.id,
        "Task": f"{move.service.spec.name}.{move.task.slot}",
        "From": node_name(source) if source else move.task.node_id,
        "To": node_name(target) if target else move.node_id,
    }
