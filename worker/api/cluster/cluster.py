"""Forwards cluster endpoints from the node's API to its manager, adding node-local information where needed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import MappingProxyType
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.relay import forwardable_headers, relay_response
from common.auth import caller
from common.auth.caller import FORWARDED_HEADER
from common.auth.route_policy import MANAGERS, ROUTE_POLICY, has_route_flag
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.compose.names import STACK_LABEL
from common.identity.client import read_or_raise
from common.model import Deployment
from common.protocol.registry_credentials_api import REGISTRY_CREDENTIALS_PATH
from common.settings import DaemonSettings
from worker.api.access.preview_access import PreviewAccess
from worker.api.cluster.used_ports import used_ports_headers
from worker.api.compose_import import with_compose_projects
from worker.api.projects.backups import BackupLookup
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.versions.negotiation import api_version_of_request
from worker.api.versions.paths import VERSION_MATCH_KEY
from worker.engine.containers import ContainerManager
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore
from worker.membership.manager_api import LocalManagerClient
from worker.network.assembly.networks import LocalNetworkManager
from worker.volumes.local import LocalVolumeStore

_SERVICES_PATH, _STACKS_PATH = "/services/", "/shoal/v1/cluster/stacks"
_NO_HEADERS: Mapping[str, str] = MappingProxyType({})


async def forward_to_manager(
    manager: LocalManagerClient,
    request: web.Request,
    path: str,
    body: bytes | None = None,
    extra_headers: Mapping[str, str] = _NO_HEADERS,
) -> web.StreamResponse:
    """Forward a request to the local manager and stream the response. Raises Unavailable if it is down or absent."""
    manager.require_local_manager()
    return await manager.retry_while_starting(
        lambda: _forward_once(manager, request, path, body, extra_headers),
        is_repeatable=lambda: request.method == "GET" and not http.has_response_started(request),
    )


async def call_manager_for_client(
    manager: LocalManagerClient, request: web.Request, method: str, path: str, **params: str
) -> bytes:
    """Like `LocalManagerClient.call`, but the manager checks permissions and masks its response as for a forwarded request."""
    headers = {FORWARDED_HEADER: "{}.{}".format(*api_version_of_request(request))}

    async def call() -> bytes:
        async with manager.request(method, path, params=params, headers=headers) as response:
            return await read_or_raise(response)

    return await manager.retry_while_starting(call, is_repeatable=lambda: method == "GET")


async def _forward_once(
    manager: LocalManagerClient, request: web.Request, path: str, body: bytes | None, extra_headers: Mapping[str, str]
) -> web.StreamResponse:
    headers = {**forwardable_headers(request.headers), **extra_headers}
    headers[FORWARDED_HEADER] = "{}.{}".format(*api_version_of_request(request))
    data = body or (await request.read() if request.body_exists else None)
    async with manager.request(request.method, path, params=request.query, data=data, headers=headers) as response:
        return await relay_response(request, response)


def routes(
    settings: DaemonSettings, networks: LocalNetworkManager, containers: ContainerManager, manager: LocalManagerClient
) -> list[web.RouteDef]:
    names = "|".join(sorted({_route_prefix(route) for route in ROUTE_POLICY if has_route_flag(route, MANAGERS)}))

    async def forward_request(request: web.Request) -> web.StreamResponse:
        path = _forwarded_path(request)
        publishes = request.method == "POST" and path.startswith((_SERVICES_PATH, _STACKS_PATH))
        return await forward_to_manager(
            manager,
            request,
            path,
            extra_headers=used_ports_headers(settings, networks, containers) if publishes else _NO_HEADERS,
        )

    return [web.route("*", f"/{{cluster_path:(?:{names})(?:/.*)?}}", forward_request)]


def _forwarded_path(request: web.Request) -> str:
    """Return the path without its API version, encoded so that the manager sees the same segments as this node.

    Otherwise a request could reach the manager's endpoint while bypassing this node's route for it, which checks it first.
    """
    segments = request.rel_url.parts[1:]
    if VERSION_MATCH_KEY in request.match_info:
        segments = segments[1:]
    if "." in segments or ".." in segments:
        raise web.HTTPNotFound
    return "".join(f"/{quote(segment, safe=':@')}" for segment in segments)


def deploy_routes(
    settings: DaemonSettings,
    images: LocalImageStore,
    distribution: RegistryOperations,
    volumes: LocalVolumeStore,
    networks: LocalNetworkManager,
    containers: ContainerManager,
    manager: LocalManagerClient,
    pool: NodeTunnelPool,
    previews: PreviewAccess,
    backups: BackupLookup,
) -> list[web.RouteDef]:
    """Return the routes that deploy stacks. Register them before `routes`, which matches the same paths."""

    async def deploy(request: web.Request, action: str = "") -> web.StreamResponse:
        from worker.api.projects.cluster_images import ClusterImageLookup
        from worker.api.projects.images import describe_bypassed_builds, find_stale_tasks, pin_deployment_images

        manager.require_local_manager()
        async with http.interrupt_on_disconnect(request), previews.confine(request.match_info["name"]):
            deployment, credentials = (
                await http.read_json(request, Deployment),
                await manager.get(REGISTRY_CREDENTIALS_PATH, {}),
            )
            lookup = ClusterImageLookup(request.match_info["name"], images, manager, pool)
            deployment = replace(deployment, compose_projects=[], built_services=[*deployment.images])
            if _searches_compose_projects(deployment) and not await lookup.is_stack_deployed():
                with _acting_as_daemon():
                    deployment = await with_compose_projects(deployment, request.match_info["name"], manager, pool)
            deployment = await pin_deployment_images(distribution, deployment, request.headers, credentials, lookup)
        if settings.dev:
            notes = [*deployment.notes, *describe_bypassed_builds(deployment, lookup)]
            local_networks = [network.name for network in networks.list() if network.scope == "local"]
            deployment = replace(deployment, notes=notes, local_networks=local_networks)
        stack = request.match_info["name"]
        stale_tasks = find_stale_tasks(stack, deployment, containers.list(), images)
        deployment = replace(
            deployment, volumes=_stack_volume_names(volumes, stack, deployment), stale_tasks=stale_tasks
        )
        if not (deployment.keep_networks or await previews.is_preview(stack)):  # neither stops for backups
            async with http.interrupt_on_disconnect(request):
                deployment = await backups.annotate(stack, deployment)
        path = f"{_STACKS_PATH}/{quote(stack, safe='')}{action}"
        return await forward_to_manager(
            manager, request, path, msgspec.json.encode(deployment), used_ports_headers(settings, networks, containers)
        )

    async def run_one_off(request: web.Request) -> web.StreamResponse:
        return await deploy(request, "/run")

    return [
        web.post(f"{_STACKS_PATH}/{{name}}", deploy),
        web.post(f"{_STACKS_PATH}/{{name}}/run", run_one_off),
    ]


def _searches_compose_projects(deployment: Deployment) -> bool:
    """A confined commit cannot import Docker's data, but must not start empty next to it either."""
    identity = caller.current_caller()
    if identity.is_repository:
        return deployment.import_choice == ASK_ABOUT_IMPORT
    return identity.role == caller.ADMIN and bool(deployment.import_choice)


@contextmanager
def _acting_as_daemon() -> Iterator[None]:
    identity = caller.current_caller()
    caller.set_caller(caller.DAEMON)
    try:
        yield
    finally:
        caller.set_caller(identity)


def _stack_volume_names(volumes: LocalVolumeStore, stack: str, deployment: Deployment) -> list[str]:
    named = {str(entry.get("name")) for entry in deployment.project.get("volumes", {}).values() if entry.get("name")}
    return [
        v.name
        for v in volumes.list()
        if v.name in named or v.name.startswith(f"{stack}_") or (v.labels or {}).get(STACK_LABEL) == stack
    ]


def _route_prefix(route: str) -> str:
    """Return a route's path prefix: "services" for GET /services/{id}, "shoal/v1/cluster" for GET /shoal/v1/cluster/audit."""
    segments = route.split("/")[1:]
    return "/".join(segments[:3] if segments[0] == "shoal" else segments[:1])
