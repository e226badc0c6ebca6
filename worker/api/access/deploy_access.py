"""Restricts users with the deploy role to their stacks' task containers, and blocks operations that allow a container escape.

Task ownership is checked with the manager, because container labels can be forged.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import msgspec
from aiohttp import web

from common.api.http import Handler, json_response, read_json
from common.auth import caller
from common.auth.caller import DEPLOY
from common.auth.route_policy import ENTERS, LISTS, has_route_flag
from common.errors import Forbidden, InvalidArgument, NotFound
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation
from worker.api.http import route_name
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.execs import ExecManager

ManagerQuery = Callable[..., Awaitable[Any]]  # returns the manager's JSON for a path, or a default
_EXEC_ROUTE = "POST /containers/{id}/exec"


class DeployRoleAccessControl:
    """Enforces the deploy role. `authorize` must run inside the RemoteContainerProxy middleware."""

    def __init__(self, containers: ContainerManager, execs: ExecManager, query_manager: ManagerQuery) -> None:
        self._containers = containers
        self._execs = execs
        self._query_manager = query_manager

    @web.middleware
    async def authorize(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Authorize the request and filter list responses. Raises NotFound and Forbidden."""
        if caller.current_caller().role != DEPLOY:
            return await handler(request)
        name = route_name(request)
        if has_route_flag(name, LISTS):
            return await self._filter_list_response(await handler(request))
        if name == _EXEC_ROUTE and (await read_json(request, ExecRequest)).privileged:
            raise Forbidden(f"role {DEPLOY} is not allowed to run a privileged exec: omit --privileged")
        if "/containers/{id}" in name or "/exec/{id}" in name:
            await self._check_container(name, request.match_info["id"])
        return await handler(request)

    async def _check_container(self, name: str, reference: str) -> None:
        """Raise NotFound for another user's container, hiding its existence, or Forbidden for a privileged container."""
        kind, label = ("exec", "exec instance") if "/exec/" in name else ("container", "container")
        not_found = NotFound(f"No such {label}: {reference}", (kind, reference))
        try:
            container = self._execs.get(reference).container if kind == "exec" else self._containers.get(reference)
        except InvalidArgument:  # an ambiguous id prefix may match other users' containers
            raise not_found from None
        location = await self._query_manager(f"{LOCATE_PATH}/{container.labels.get(TASK_LABEL) or '-'}", None)
        if location is None:
            raise not_found
        forbid_privileged_container(name, msgspec.convert(location, ContainerLocation))

    async def _filter_list_response(self, response: web.StreamResponse) -> web.StreamResponse:
        if not isinstance(response, web.Response) or response.status != 200:
            return response
        body = msgspec.json.decode(response.text or "")
        services = await visible_service_ids(self._query_manager)
        if isinstance(body, dict):
            return json_response({**body, "Containers": _filter_by_service(services, body["Containers"])})
        return json_response(_filter_by_service(services, body))


async def visible_service_ids(query_manager: ManagerQuery) -> set[str]:
    return {service["ID"] for service in await query_manager("/services", [])}


def forbid_privileged_container(name: str, location: ContainerLocation) -> None:
    """Raise Forbidden if the route enters a container with privileges that the caller's role does not allow."""
    if has_route_flag(name, ENTERS) and location.denial_reason:
        raise Forbidden(
            f"{location.task_name} {location.denial_reason}, so access to it requires the admin role",
            ("container", location.container_id),
        )


def _filter_by_service(services: set[str], containers: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    return [container for container in containers if container["Labels"].get(SERVICE_LABEL) in services]
