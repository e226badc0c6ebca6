"""Calls the engine that has a Compose project's containers: dockerd, or this daemon."""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp

from common.errors import NotFound, Unavailable, error_from_status
from common.model.compose_import import SHOAL_ENGINE
from common.net.internal_http import create_internal_session
from common.settings import DaemonSettings
from worker.host.docker_socket import DockerSocketPath

DOCKER_SOCKET = Path("/run/docker.sock")
PROJECT_LABEL = "com.docker.compose.project"
CONFIG_HASH_LABEL = "com.docker.compose.config-hash"  # tasks have the other labels too
REQUEST_TIMEOUT = 60.0  # seconds

Document = dict[str, Any]


class EngineAbsent(Unavailable):
    """The engine does not serve its socket."""


def is_system_daemon(settings: DaemonSettings) -> bool:
    """Return whether this daemon may use the host's Docker. One with another root, such as a test's, never does."""
    return not settings.instance_suffix


def connect_engine(settings: DaemonSettings, name: str) -> ComposeEngine:
    if name == SHOAL_ENGINE:
        return ComposeEngine(name, settings.socket)
    if not is_system_daemon(settings):
        raise Unavailable("only a daemon with the default --root can import from Docker")
    return ComposeEngine(name, DOCKER_SOCKET)


def project_filter(project: str, *labels: str) -> str:
    return json.dumps({"label": [f"{PROJECT_LABEL}={project}", *labels]})


class ComposeEngine:
    """All methods raise the engine's error, or Unavailable."""

    def __init__(self, name: str, socket: Path) -> None:
        self.name = name
        self._socket = socket

    async def get(self, path: str, **query: str) -> Any:
        async with self._request("GET", path, params=query) as response:
            return await response.json()

    async def find(self, path: str) -> Document | None:
        try:
            return dict(await self.get(path))
        except NotFound:
            return None

    async def post(self, path: str, body: Document | None, **query: str) -> None:
        await self._send("POST", path, json=body, params=query)

    async def import_image(self, name: str, files: bytes) -> None:
        await self._send("POST", "/images/create", data=io.BytesIO(files), params={"fromSrc": "-", "repo": name})

    async def delete(self, path: str, **query: str) -> None:
        with suppress(NotFound):
            await self._send("DELETE", path, params=query)

    async def inspect_project(self, project: str) -> list[Document]:
        """Return the project's containers, except for the exited ones of `docker compose run`."""
        documents = []
        for entry in await self.get("/containers/json", all="1", filters=project_filter(project, CONFIG_HASH_LABEL)):
            with suppress(NotFound):
                documents.append(await self.get(f"/containers/{entry['Id']}/json"))
        return [document for document in documents if document["State"]["Running"] or not is_one_off(document)]

    async def set_restart_policy(self, id: str, name: str, attempts: int = 0) -> None:
        body = {"RestartPolicy": {"Name": name, "MaximumRetryCount": attempts}}
        await self._send("POST", f"/containers/{id}/update", json=body)

    async def start(self, id: str) -> None:
        await self._send("POST", f"/containers/{id}/start")

    async def stop(self, id: str) -> None:
        """Stop the container with its own signal and grace period."""
        grace_period = (await self.get(f"/containers/{id}/json"))["Config"].get("StopTimeout") or 0
        await self._send("POST", f"/containers/{id}/stop", timeout=REQUEST_TIMEOUT + grace_period)

    async def save_image(self, id: str) -> AsyncGenerator[bytes, None]:
        async with self._request("GET", f"/images/{id}/get", timeout=None) as response:
            async for chunk in response.content.iter_any():
                yield chunk

    async def _send(self, method: str, path: str, **options: Any) -> None:
        async with self._request(method, path, **options) as response:
            await response.read()

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, *, timeout: float | None = REQUEST_TIMEOUT, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self.name != SHOAL_ENGINE and self._socket == DOCKER_SOCKET and DockerSocketPath().is_shoals():
            raise EngineAbsent(f"{self.name} does not listen at {self._socket}")  # Shoal would carry the request out
        try:
            async with (
                create_internal_session(aiohttp.UnixConnector(str(self._socket))) as session,
                asyncio.timeout(timeout),
                session.request(method, f"http://localhost{path}", **options) as response,
            ):
                if self.name != SHOAL_ENGINE and response.headers.get("Server", "").startswith("Shoal/"):
                    raise EngineAbsent(f"{self._socket} is Shoal's socket, not Docker's")
                if response.status >= 400:
                    raise error_from_status(response.status, f"{self.name}: {(await response.json())['message']}")
                yield response
        except aiohttp.ClientConnectorError:
            raise EngineAbsent(f"{self.name} does not listen at {self._socket}") from None
        except (aiohttp.ClientError, OSError) as error:
            raise Unavailable(f"{self.name} does not respond at {self._socket} ({type(error).__name__})") from None


def is_one_off(document: Document) -> bool:
    return bool(document["Config"]["Labels"].get("com.docker.compose.oneoff") == "True")


def restart_policy_of(document: Document) -> str:
    return document["HostConfig"]["RestartPolicy"]["Name"] or "no"


def health_of(document: Document) -> str:
    return str((document["State"].get("Health") or {}).get("Status", ""))
