"""Times the requests behind the dashboard's main pages with curl. The swarm area runs them on its stacks."""

from __future__ import annotations

from bench.everyday.checks import Check, Contains, Count
from bench.everyday.table import DOCKER_CLIENT_COLUMNS, Column, Floor, Row

_CURL = "curl -sSfN --unix-socket $SOCKET"
_PING = Floor("curl /_ping", f"{_CURL} localhost/_ping", Contains("OK"))


def dashboard_rows(stack: str, services: int, tasks: int) -> list[Row]:
    def engine_request(path: str, check: Check) -> Row:
        commands = dict.fromkeys(DOCKER_CLIENT_COLUMNS, f"{_CURL} localhost{path}")
        return Row(f"dashboard: GET {path}: {services}", commands, check)

    def shoal_request(page: str, path: str, check: Check, *, is_endless: bool = False) -> Row:
        commands = {Column.DAEMON: f"{_CURL} localhost/shoal/v1/{path}"}
        return Row(f"dashboard: {page}: {services}", commands, check, _PING, is_endless=is_endless)

    all_services = Contains(f'"{stack}_s{services - 1}"')
    return [
        engine_request("/services", all_services),
        engine_request("/tasks", Count('"State": ?"running"', tasks)),
        engine_request("/containers/json?all=1", Count('"State": ?"running"', tasks)),
        engine_request("/networks", Contains(f"{stack}_default")),
        shoal_request("first state of the watch", "cluster/watch?kinds=1", all_services, is_endless=True),
        shoal_request("status", "cluster/status", Contains(r"^\{")),
        shoal_request("containers", "containers?all=1", Contains(f"{stack}_s0")),
        shoal_request("usage history", "cluster/usage/history?since=3600", Contains(r"^\{")),
        shoal_request("volumes", "cluster/volumes", Contains(r"^[\[{]")),
        shoal_request("routes", "cluster/web", Contains(r"^[\[{]")),
        shoal_request("log search", f"cluster/logs?stack={stack}&stdout=1&grep=100", Contains("100")),
    ]
