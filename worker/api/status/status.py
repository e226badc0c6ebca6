"""Serves `GET /shoal/v1/cluster/status`: the manager's report, plus the tasks that fencing has suspended on this node."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

import msgspec
from aiohttp import web

from common.api import http
from common.auth import caller
from common.errors import ShoalError, error_from_status
from common.protocol.checkup import ERROR
from common.responses.status import ProblemJson, StatusJson
from worker.api.cluster.cluster import forward_to_manager
from worker.engine.containers import ContainerManager
from worker.host import host
from worker.membership.manager_api import LocalManagerClient
from worker.storage.fencing.findings import count_suspended_tasks, suspension_finding

STATUS_PATH = "/shoal/v1/cluster/status"


def routes(containers: ContainerManager, manager: LocalManagerClient) -> list[web.RouteDef]:
    """Register these before `cluster.routes`, which matches the same path."""
    return [web.get(STATUS_PATH, partial(_report_status, containers, manager))]


async def _report_status(
    containers: ContainerManager, manager: LocalManagerClient, request: web.Request
) -> web.StreamResponse:
    suspended = count_suspended_tasks(containers.list())
    if not suspended:
        return await forward_to_manager(manager, request, STATUS_PATH)

    query = {key: request.query[key] for key in ("stack", "requests") if key in request.query}
    try:
        manager.require_local_manager()
        status: StatusJson = msgspec.json.decode(await manager.call("GET", STATUS_PATH, None, wait=True, **query))
    except ShoalError as error:
        if caller.current_caller().role == caller.DEPLOY:  # only a manager knows which services it may see
            raise
        findings = [suspension_finding(service) for service in sorted(suspended)]
        lines = [error.message, *(finding.text for finding in findings), findings[0].next]
        raise error_from_status(error.status, "\n".join(lines), error.code) from None

    _add_suspended_tasks(status, suspended)
    return http.json_response(status)


def _add_suspended_tasks(status: StatusJson, suspended: Mapping[str, int]) -> None:
    """Mark the affected services as failing. The report lists only the services that the caller may see."""
    problems: list[ProblemJson] = []
    for service in status["Services"]:
        if service["Name"] not in suspended:
            continue
        finding = suspension_finding(service["Name"])
        service["Level"] = status["Level"] = ERROR
        service["State"] = "failing"
        service["Ready"] = max(service["Ready"] - suspended[service["Name"]], 0)
        problems.append(
            {
                "Level": finding.level,
                "Check": "tasks",
                "Subject": service["Name"],
                "SubjectType": "service",
                "Stack": service["Stack"],
                "InProgress": False,
                "Text": f"{host.hostname()}: {finding.text}",
                "Remedy": finding.next,
            }
        )

    errors = [problem for problem in status["Problems"] if problem["Level"] == ERROR]
    warnings = [problem for problem in status["Problems"] if problem["Level"] != ERROR]
    status["Problems"] = [*errors, *problems, *warnings]
