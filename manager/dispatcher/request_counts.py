"""Has the nodes count each route's requests from the start of its stack's last deploy. Nothing is stored, and no verdict follows.

Every query carries the release's mark, and a node restarts its count when the mark advances. ReleaseCountController sends that query
when a deploy starts, and the status endpoint repeats it to read the counts. A node that missed the deploy starts counting then.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

from common.model import Service, Stack
from common.model.web import TLS_PASSTHROUGH
from common.protocol.wire import LoadReport, LoadRequest, ReleaseMark
from common.responses.status import RequestCountsJson
from common.web.service_routes import explicit_web_routes
from manager.dispatcher.remote.managers import LoadRequests
from manager.state.lookup import proxy_node_ids
from manager.store.base import StoreView

QueryLoads = Callable[[LoadRequests], Awaitable[Mapping[str, LoadReport]]]


async def count_requests(view: StoreView, stacks: Iterable[Stack], query_loads: QueryLoads) -> list[RequestCountsJson]:
    """Return the JSON form of each route's counts. `Seconds` is the longest period that one of the `ReportingNodes` covers."""
    marks = {route: mark for stack in stacks for route, mark in mark_routes(view, stack).items()}
    if not marks:
        return []
    node_ids = proxy_node_ids(view)
    reports = await query_loads(dict.fromkeys(node_ids, LoadRequest(releases=marks)))

    rows: list[RequestCountsJson] = []
    for route in sorted(marks):
        totals = [report.totals[route] for report in reports.values() if route in report.totals]
        rows.append(
            {
                "Route": route,
                "Total": sum(each.total for each in totals),
                "Failed": sum(each.failed for each in totals),
                "Seconds": round(max((each.seconds for each in totals), default=0.0), 1),
                "ReportingNodes": len(totals),
                "Nodes": len(node_ids),
            }
        )
    return rows


def mark_routes(view: StoreView, stack: Stack) -> dict[str, ReleaseMark]:
    services = view.find(Service, "stack", stack.spec.name)
    routes = [route for each in services for route in explicit_web_routes(each.spec) if route.tls != TLS_PASSTHROUGH]
    if not routes:
        return {}

    return {route.host_path: (stack.current_revision.at.timestamp(), 0) for route in routes}
