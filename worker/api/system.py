"""GET /_ping, /version, /info and POST /auth; events and disk usage from their modules."""

from __future__ import annotations

import asyncio
import platform
from datetime import UTC, datetime
from typing import Any

from aiohttp import web

from common import http
from common.version import ENGINE_VERSION, VERSION
from worker.api import diskusage
from worker.api.events import Events
from worker.api.versions.asked import ENGINE_API, MIN_API
from worker.membership.manager import SWARM_INFO_PATH, Manager
from worker.membership.membership import Membership
from worker.node import host
from worker.node.node import Engine

_PING = {"Cache-Control": "no-cache, no-store, must-revalidate", "Pragma": "no-cache", "Builder-Version": "2"}

_PENDING = {
    "LocalNodeState": "pending",
    "Error": "this node's manager is starting: it answers as soon as it is there",
}


class System:
    """The handlers, with what they need: the engine, the manager and this node's id."""

    def __init__(self, engine: Engine, manager: Manager, membership: Membership) -> None:
        self._engine = engine
        self._manager = manager
        self._membership = membership
        self._events = Events(engine.events)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.route("HEAD", "/_ping", self.ping),
            web.get("/_ping", self.ping, allow_head=False),
            web.get("/version", self.version, allow_head=False),
            web.get("/info", self.info, allow_head=False),
            *self._events.routes(),
            *diskusage.routes(self._engine),
            web.post("/auth", self.auth),
        ]

    async def ping(self, request: web.Request) -> web.Response:
        text = "" if request.method == "HEAD" else "OK"
        own = {
            "Swarm": self._membership.state(),
            "Docker-Experimental": str(self._engine.settings.experimental).lower(),
        }
        return web.Response(text=text, headers=_PING | own, content_type="text/plain")

    async def version(self, _: web.Request) -> web.Response:
        kernel = platform.release()
        details = {
            "ApiVersion": ENGINE_API,
            "Arch": host.architecture(),
            "BuildTime": "",
            "Experimental": str(self._engine.settings.experimental).lower(),
            "GitCommit": "",
            "GoVersion": f"python {platform.python_version()}",
            "KernelVersion": kernel,
            "MinAPIVersion": MIN_API,
            "Os": "linux",
        }
        components = [
            {"Name": "Engine", "Version": ENGINE_VERSION, "Details": details},
            {"Name": "shoald", "Version": VERSION, "Details": {"PythonVersion": platform.python_version()}},
            *[
                {"Name": name, "Version": text, "Details": {}}
                for name, text in (await asyncio.to_thread(host.tool_versions, self._engine.settings)).items()
            ],
        ]
        return http.answer(
            {
                "Platform": {"Name": f"Shoal {VERSION}"},
                "Components": components,
                "Version": ENGINE_VERSION,
                "ApiVersion": ENGINE_API,
                "MinAPIVersion": MIN_API,
                "GitCommit": "",
                "GoVersion": details["GoVersion"],
                "Os": "linux",
                "Arch": host.architecture(),
                "KernelVersion": kernel,
            }
        )

    async def info(self, _: web.Request) -> web.Response:
        engine = self._engine
        states = [c.state.status for c in engine.containers.list()]
        facts: dict[str, Any] = await asyncio.to_thread(host.info, engine.settings, self._membership.node_id)
        facts |= {
            "Containers": len(states),
            "ContainersRunning": states.count("running"),
            "ContainersPaused": states.count("paused"),
            "ContainersStopped": len(states) - states.count("running") - states.count("paused"),
            "Images": engine.images.count(),
            "NEventsListener": self._events.listeners,
            "ServerVersion": ENGINE_VERSION,
            "Swarm": await self._swarm(),
            "SystemTime": datetime.now(UTC).isoformat().replace("+00:00", "Z"),
        }
        return http.answer(facts)

    async def _swarm(self) -> dict[str, Any]:
        known = self._membership.info()
        if not self._membership.manages:
            return known
        told: dict[str, Any] = await self._manager.get(SWARM_INFO_PATH, _PENDING)
        return known | told | ({"Error": known["Error"]} if known["Error"] else {})

    async def auth(self, request: web.Request) -> web.Response:
        from worker.distribution import login
        from worker.distribution.credentials import Credentials

        account = await http.body(request, Credentials)
        token = await login.check(account, self._engine.settings)
        return http.answer({"Status": "Login Succeeded", "IdentityToken": token})


def routes(engine: Engine, manager: Manager, membership: Membership) -> list[web.RouteDef]:
    return System(engine, manager, membership).routes()
