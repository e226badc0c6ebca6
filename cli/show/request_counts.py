"""Describes the requests that the proxies have counted since a release."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.show.units import humanize_duration

if TYPE_CHECKING:
    from common.responses.status import RequestCountsJson, StatusJson


def format_request_counts(status: StatusJson) -> list[str]:
    """Return a line for each route, most failures first, or one line that explains why nothing was measured."""
    routes = status.get("Requests")
    if not routes:
        return []

    measured = [route for route in routes if route["ReportingNodes"]]
    if not measured:
        return ["Requests: not measured, because no node's proxy has reported counts"]
    if not any(route["Total"] for route in measured):
        shortest = min(measured, key=lambda route: route["Seconds"])
        return [f"Requests: none {_describe_coverage(shortest)}, so nothing was measured"]

    routes = sorted(routes, key=lambda route: (-route["Failed"], -route["Total"]))
    return [escape_control_chars(f"Requests: {_describe_route(route)} ({route['Route']})") for route in routes]


def _describe_route(route: RequestCountsJson) -> str:
    if not route["ReportingNodes"]:
        return "not measured"
    if not route["Total"]:
        return f"none {_describe_coverage(route)}"
    return f"{route['Failed']:,} of {route['Total']:,} returned 5xx {_describe_coverage(route)}"


def _describe_coverage(route: RequestCountsJson) -> str:
    period = f"in {humanize_duration(route['Seconds']).lower()}"
    if route["ReportingNodes"] < route["Nodes"]:
        return f"{period} on {route['ReportingNodes']} of {route['Nodes']} nodes"
    return period
