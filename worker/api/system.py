"""Serves GET /_ping, /version and /info and POST /auth, and registers the events route."""

from __future__ import annotations

import asyncio
import platform
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.settings import DaemonSettings
from common.version import ENGINE_VERSION, VERSION
from worker.api.status.events import EventEndpoints
from worker.api.versions.negotiation import MAX_API_VERSION, MIN_API_VERSION
from worker.engine.containers import ContainerManager
from worker.host import host
from worker.host.events import EventBus
from worker.images.distribution import login
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.store import LocalImageStore
from worker.membership.manager_api import SWARM_INFO_PATH, LocalManagerClient
from worker.membership.membership import NodeMembership

_PING_HEADERS = {"Cache-Control": "no-cache, no-store, must-revalidate", "Pragma": "no-cache", "Builder-Version": "2"}

_PENDING_SWARM_INFO = {
    "LocalNodeState": "pending",
    "Error": "this node's manager is starting: try again shortly",
}


@dataclass(eq=False)
class SystemEndpoints:
    settings: DaemonSettings
    events: EventBus
    images: LocalImageStore
    containers: ContainerManager
    manager: LocalManagerClient
    membership: NodeMembership

    def __post_init__(self) -> None:
        self._event_endpoints = EventEndpoints(self.events, self.containers)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.route("HEAD", "/_ping", self.ping),
            web.get("/_ping", self.ping, allow_head=False),
            web.get("/version", self.version, allow_head=False),
            web.get("/info", self.info, allow_head=False),
            *self._event_endpoints.routes(),
            web.post("/auth", self.auth),
        ]

    async def ping(self, request: web.Request) -> web.Response:
        text = "" if request.method == "HEAD" else "OK"
        node_headers = {
            "Swarm": self.membership.swarm_status(),
            "Docker-Experimental": str(self.settings.experimental).lower(),
        }
        return web.Response(text=text, headers=_PING_HEADERS | node_headers, content_type="text/plain")

    async def version(self, _: web.Request) -> web.Response:
        kernel = platform.release()
        details = {
            "ApiVersion": MAX_API_VERSION,
            "Arch": host.architecture(),
            "BuildTime": "",
            "Experimental": str(self.settings.experimental).lower(),
            "GitCommit": "",
            "GoVersion": f"python {platform.python_version()}",
            "KernelVersion": kernel,
            "MinAPIVersion": MIN_API_VERSION,
            "Os": "linux",
        }
        components = [
            {"Name": "Engine", "Version": ENGINE_VERSION, "Details": details},
            {"Name": "shoald", "Version": VERSION, "Details": {"PythonVersion": platform.python_version()}},
            *[
                {"Name": name, "Version": text, "Details": {}}
                for name, text in (await asyncio.to_thread(host.tool_versions, self.settings)).items()
            ],
        ]
        return http.json_response(
            {
                "Platform": {"Name": f"Shoal {VERSION}"},
                "Components": components,
                "Version": ENGINE_VERSION,
                "ApiVersion": MAX_API_VERSION,
                "MinAPIVersion": MIN_API_VERSION,
                "GitCommit": "",
                "GoVersion": details["GoVersion"],
                "Os": "linux",
                "Arch": host.architecture(),
                "KernelVersion": kernel,
            }
        )

    async def info(self, _: web.Request) -> web.Response:
        states = [c.state.status for c in self.containers.list()]
        info: dict[str, Any] = await asyncio.to_thread(host.host_info, self.settings, self.membership.node_id)
        info |= {
            "Containers": len(states),
            "ContainersRunning": states.count("running"),
            "ContainersPaused": states.count("paused"),
            "ContainersStopped": len(states) - states.count("running") - states.count("paused"),
            "Development": self.settings.dev,
            "Images": self.images.count(),
            "NEventsListener": self._event_endpoints.listeners,
            "ServerVersion": ENGINE_VERSION,
            "Swarm": await self._swarm_info(),
            "SystemTime": datetime.now(UTC).isoformat().replace("+00:00", "Z"),
        }
        if caller.current_caller().role == DEPLOY:  # clients then name the images that they build after their stack
            info["RegistryConfig"] = {**info["RegistryConfig"], "Confined": True}
        return http.json_response(info)

    async def _swarm_info(self) -> dict[str, Any]:
        local = self.membership.swarm_info()
        if not self.membership.runs_manager:
            return local
        reported: dict[str, Any] = await self.manager.get(SWARM_INFO_PATH, _PENDING_SWARM_INFO)
        return local | reported | ({"Error": local["Error"]} if local["Error"] else {})

    async def auth(self, request: web.Request) -> web.Response:

        credentials = await http.read_json(request, RegistryCredentials)
        token = await login.verify_registry_login(credentials, self.settings)
        return http.json_response({"Status": "Login Succeeded", "IdentityToken": token})
