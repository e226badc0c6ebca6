"""Serves a route's request history, which is part of the usage history, and the slow and failed requests, which the nodes keep."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from datetime import UTC, datetime

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import timestamp_json
from common.api.timestamps import parse_timestamp_ns
from common.auth.caller import DEPLOY, current_caller
from common.errors import InvalidArgument, NotFound
from common.model import Node, Service
from common.protocol.wire import LoadRequest, NotableRequest, RequestFilter, RouteSample
from common.responses.web import (
    NotableRequestJson,
    NotableRequestsJson,
    RouteDeployJson,
    RouteHistoryJson,
    RoutePointJson,
)
from common.web.notable_requests import parse_statuses, summarize_requests
from common.web.request_history import latency_percentile
from manager.api.base import Endpoints
from manager.api.status.usage import list_manager_names, parse_history_range
from manager.dispatcher.usage.points import UsagePoint, resample_points
from manager.stacks.revisions import find_stack
from manager.state.cluster_version import check_cluster_version
from manager.state.lookup import node_name, proxy_node_ids, service_name, stack_name_of
from manager.state.web.served_routes import served_web_routes
from manager.store.base import StoreView

HISTORY_PATH = "/shoal/v1/cluster/web/history"
REQUESTS_PATH = "/shoal/v1/cluster/web/requests"
MAX_LISTED_PATHS = 50  # for each status


class WebHistoryApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(HISTORY_PATH, self.show_history), web.get(REQUESTS_PATH, self.list_requests)]

    async def show_history(self, request: web.Request) -> web.Response:
        """Return the history of `route`. Without one, it is empty.

        `GET /shoal/v1/cluster/web/history?route=ADDRESS&since=TIME`: Returns the
        [request history](monitoring.md#request-history) of the route with that `Address`: `Deploys`, and `Points` with `At`,
        the request counts `Total` and `Failed`, and the response times `P50`, `P95`, `P99` and `Max` in seconds. `since` is as
        for the usage history.
        """
        route = request.query.get("route", "")
        services = self._find_routes(route).get(route, [])
        now = time.time()
        since, step = parse_history_range(request, now)

        view = self._context.store.view()
        dispatcher = self._context.dispatcher
        (points, unreachable), reports = await asyncio.gather(
            dispatcher.query_usage(since, step, frozenset([route])),
            dispatcher.query_loads(dict.fromkeys(proxy_node_ids(view), LoadRequest(history_route=route))),
        )
        for report in reports.values():
            points.extend(UsagePoint(at, routes=samples) for at, samples in report.history.items())
        points = [point for point in points if route in point.routes and point.at + point.seconds > since]

        history: RouteHistoryJson = {
            "Since": since,
            "Until": int(now),
            "Step": step,
            "Points": [_point_json(point.at, point.routes[route]) for point in resample_points(points, step)],
            "Deploys": _list_deploys(view, services, since),
            "Missing": list_manager_names(view, unreachable),
        }
        return http.json_response(history)

    async def list_requests(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/web/requests`: Returns the [slow and failed](monitoring.md#request-history) `Requests`, each
        with a `Count`, and their `Total`. It lists up to 50 paths for each status. Filters are `route`, `host`, `since`,
        `until`, `status` and a path `prefix`. `Missing` lists nodes that did not report.
        """
        routes = self._find_routes(request.query.get("route", ""), request.query.get("host", ""))
        view = self._context.store.view()
        selection = _parse_request_filter(request)
        if selection != RequestFilter():
            check_cluster_version(view, "0.9.0", "filtering requests")

        names = {node.id: node_name(node) for node in view.all(Node)} if routes else {}
        reports = await self._context.dispatcher.query_loads(
            dict.fromkeys(names, LoadRequest(notable_routes=[*routes], notable_filter=selection))
        )

        by_node = {id: report.notable for id, report in reports.items() if report.notable is not None}
        requests = [replace(each, node_id=id) for id, notable in by_node.items() for each in notable]
        if current_caller().role == DEPLOY:  # another stack may share the route, or may have had it before
            own_services = {service.id for service in self._context.view.all(Service)}
            requests = [each for each in requests if each.service_id in own_services]

        summary = summarize_requests(requests, MAX_LISTED_PATHS)
        listing: NotableRequestsJson = {
            "Requests": [_request_json(view, each, names[each.node_id]) for each in summary],
            "Total": sum(each.count for each in summary),
            "Missing": sorted(name for id, name in names.items() if id not in by_node),
        }
        return http.json_response(listing)

    def _find_routes(self, address: str, host: str = "") -> dict[str, list[Service]]:
        """Return the caller's routes with their services. Raises NotFound if a filter is given and matches none."""
        view = self._context.store.view()
        routes: dict[str, list[Service]] = {}
        for service in self._context.view.all(Service):
            for route in served_web_routes(view, service.spec):
                if address in ("", route.host_path) and host in ("", route.host):
                    routes.setdefault(route.host_path, []).append(service)
        if (address or host) and not routes:
            raise NotFound(f"route {address or host} not found: run `shoal web ls` to list the routes")
        return routes


def _parse_request_filter(request: web.Request) -> RequestFilter:
    selection = RequestFilter(
        since=parse_timestamp_ns(request.query.get("since") or "0") / 1e9,
        until=parse_timestamp_ns(request.query.get("until") or "0") / 1e9,
        path=request.query.get("prefix", ""),
        statuses=parse_statuses(filter(None, request.query.getall("status", []))),
    )
    if selection.until and selection.until < selection.since:
        raise InvalidArgument("the period ends before it begins: swap since and until")
    if selection.path and (not selection.path.startswith("/") or "?" in selection.path):
        raise InvalidArgument(
            f"invalid path {selection.path!r}: use the beginning of a path without a query, as in /api"
        )
    return selection


def _list_deploys(view: StoreView, services: Iterable[Service], since: int) -> list[RouteDeployJson]:
    stacks = (find_stack(view, name) for name in {stack_name_of(service) for service in services})
    deploys: list[RouteDeployJson] = [
        {"At": int(revision.at.timestamp()), "Stack": stack.spec.name, "Revision": revision.number}
        for stack in filter(None, stacks)
        for revision in stack.revisions
        if revision.at.timestamp() >= since
    ]
    return sorted(deploys, key=lambda deploy: deploy["At"])


def _point_json(at: int, sample: RouteSample) -> RoutePointJson:
    return {
        "At": at,
        "Total": sample.total,
        "Failed": sample.failed,
        "P50": latency_percentile(sample, 50),
        "P95": latency_percentile(sample, 95),
        "P99": latency_percentile(sample, 99),
        "Max": latency_percentile(sample, 100),
    }


def _request_json(view: StoreView, request: NotableRequest, node: str) -> NotableRequestJson:
    return {
        "Time": timestamp_json(datetime.fromtimestamp(request.at, UTC)),
        "FirstTime": timestamp_json(datetime.fromtimestamp(request.earliest_at, UTC)),
        "Count": request.count,
        "Route": request.route,
        "Method": request.method,
        "Path": request.path,
        "Status": request.status,
        "Seconds": request.seconds,
        "Cause": request.cause,
        "Service": service_name(view, request.service_id),
        "TaskID": request.task_id,
        "Node": node,
    }
