"""Serves the last week's resource usage of services and nodes. Each manager holds part of the history."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import InvalidArgument
from common.model import Node, Service
from common.protocol.wire import UsageSample
from common.responses.usage import UsageHistoryJson
from manager.api.base import Endpoints
from manager.dispatcher.usage.points import (
    DAY,
    HOUR,
    RETENTION_DAYS,
    SAMPLE_INTERVAL,
    UsagePoint,
    rescale_last_usage_point,
)
from manager.state.lookup import node_name, require_object, stack_name_of
from manager.store.base import StoreView

PATH = "/shoal/v1/cluster/usage/history"


class UsageHistoryApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/usage/history?since=TIME&service=NAME`: Returns up to a week of usage. `since` is in Unix
        seconds and defaults to a day ago; `service` is repeatable, and omits the nodes. `Services` and `Nodes` have `Points`:
        `[start, seconds, CPUs, memory bytes, network bytes per second]`. For nodes, the last value is disk usage in bytes.
        `Missing` lists unreachable managers. The `deploy` role receives only its own services, and no nodes.
        """
        now, view = time.time(), self._context.view
        since, step = parse_history_range(request, now)
        names = request.query.getall("service", [])
        services = [require_object(view, Service, name) for name in names] if names else [*view.all(Service)]
        nodes = [] if names or caller.current_caller().role == DEPLOY else [*view.all(Node)]
        service_ids = None if nodes else frozenset(service.id for service in services)
        points, unreachable = await self._context.dispatcher.query_usage(since, step, service_ids)
        points = rescale_last_usage_point(points, now)
        history: UsageHistoryJson = {
            "Since": since,
            "Services": [
                {
                    "ID": obj.id,
                    "Name": obj.spec.name,
                    "Stack": stack_name_of(obj),
                    "Points": _series_for(obj.id, points),
                }
                for obj in sorted(services, key=lambda service: service.spec.name)
            ],
            "Nodes": [
                {"ID": obj.id, "Name": node_name(obj), "Points": _series_for(obj.id, points, nodes=True)}
                for obj in sorted(nodes, key=node_name)
            ],
            "Missing": list_manager_names(view, unreachable),
        }
        return http.json_response(history)


def parse_history_range(request: web.Request, now: float) -> tuple[int, int]:
    """Return the start of the requested history, and the seconds per point."""
    since = http.query_int(request, "since", int(now) - DAY) or 0
    if since > now:
        raise InvalidArgument(f"invalid value for since: {since} is in the future")
    since = max(since, int(now) - RETENTION_DAYS * DAY)
    step = SAMPLE_INTERVAL if now - since <= DAY + SAMPLE_INTERVAL else HOUR
    return since, step


def _series_for(id: str, points: Iterable[UsagePoint], *, nodes: bool = False) -> list[tuple[Any, ...]]:
    parts: Iterable[tuple[UsagePoint, Mapping[str, UsageSample]]] = (
        (p, p.nodes if nodes else p.services) for p in points
    )
    return [(point.at, point.seconds, *samples[id]) for point, samples in parts if id in samples]


def list_manager_names(view: StoreView, addresses: Iterable[str]) -> list[str]:
    names = {node.manager_status.addr: node_name(node) for node in view.all(Node) if node.manager_status}
    return sorted(names.get(address, address) for address in addresses)
