"""Keeps Docker from starting an imported project, which would be a second writer or would serve outdated data.

The fence is part of Docker's own state, so it holds without this daemon, and whatever happens to the project's files:

- Each private network is replaced by a configuration-only network of the same name, on which no container can start.
- A container without such a network is replaced by an idle placeholder, so Compose finds its name in use.

`docker compose down` and `docker system prune` remove neither.
"""

from __future__ import annotations

import asyncio
import io
import json
import tarfile

from common.errors import Conflict, Forbidden, Unavailable
from common.host.requirements import CATATONIT
from common.model.compose_import import FENCE_LABEL, ComposeImport, ComposeNetwork
from worker.compose_import.engine import ComposeEngine, Document

_NETWORK_KEY_LABEL = "com.docker.compose.network"  # Compose 2 prints an unexpected value in its error
_PLACEHOLDER_IMAGE = "localhost/shoal-fence"
_PENDING_SUFFIX = ".shoal-fence"  # of a placeholder's name, until the import is committed


class ComposeFence:
    """Every method can be repeated after an interruption, and raises ShoalError."""

    def __init__(self, engine: ComposeEngine, record: ComposeImport) -> None:
        self._engine = engine
        self._record = record
        self._labels = {FENCE_LABEL: record.stack}

    async def create_placeholders(self) -> None:
        """Start the placeholders under temporary names, so that a failure precedes the downtime."""
        if not self._record.placeholders:
            return
        await self.remove_pending_placeholders()
        await self._engine.import_image(_PLACEHOLDER_IMAGE, await asyncio.to_thread(_build_placeholder_files))
        config = {
            "Image": _PLACEHOLDER_IMAGE,
            "Cmd": ["/pause", "-P"],
            "User": "65534",
            "Labels": self._labels,
            "HostConfig": {"NetworkMode": "none", "RestartPolicy": {"Name": "always"}},
        }
        for name in self._record.placeholders:
            await self._engine.post("/containers/create", config, name=name + _PENDING_SUFFIX)
            await self._engine.start(name + _PENDING_SUFFIX)

    async def remove_pending_placeholders(self) -> None:
        for name in self._record.placeholders:
            await self._engine.delete(f"/containers/{name}{_PENDING_SUFFIX}", force="1")

    async def activate_placeholders(self) -> None:
        """Give each placeholder its container's name. This removes the container, so the import must be committed."""
        for name in self._record.placeholders:
            placeholder = f"/containers/{name}{_PENDING_SUFFIX}"
            if await self._engine.find(f"{placeholder}/json"):
                await self._remove_project_container(name)
                await self._engine.post(f"{placeholder}/rename", None, name=name)

    async def _remove_project_container(self, name: str) -> None:
        """Remove it by ID, because Docker would take an unused name such as `db` for the prefix of any container's ID."""
        for container in await self._engine.inspect_project(self._record.stack):
            if container["Name"] == f"/{name}":
                await self._engine.delete(f"/containers/{container['Id']}", force="1")

    async def block_networks(self) -> None:
        """Replace the private networks. Docker rejects this while a container runs on one."""
        labels = {**self._labels, _NETWORK_KEY_LABEL: f"project {self._record.stack} was imported into Shoal"}
        for network in self._record.fenced_networks:
            await self._engine.delete(f"/networks/{network.name}")
            await self._engine.post("/networks/create", {"Name": network.name, "ConfigOnly": True, "Labels": labels})

    async def restore_networks(self) -> None:
        for network in self._record.fenced_networks:
            path = f"/networks/{network.name}"
            current = await self._engine.find(path)
            if current is None or current["ConfigOnly"]:
                await self._engine.delete(path)
                await self._recreate_network(network)
            await self._reconnect_containers(await self._engine.get(path))

    async def _recreate_network(self, network: ComposeNetwork) -> None:
        definition = json.loads(network.definition)
        try:
            await self._engine.post("/networks/create", definition)
        except (Conflict, Forbidden):  # a new network has taken its subnet
            await self._engine.post("/networks/create", {**definition, "IPAM": None})

    async def _reconnect_containers(self, network: Document) -> None:
        """Update the containers that refer to the network by its former ID."""
        for container in await self._engine.inspect_project(self._record.stack):
            endpoint = container["NetworkSettings"]["Networks"].get(network["Name"])
            if endpoint and endpoint["NetworkID"] != network["Id"]:
                request = {"Container": container["Id"], "EndpointConfig": {**endpoint, "NetworkID": ""}}
                await self._engine.post(f"/networks/{network['Name']}/connect", request)


def _build_placeholder_files() -> bytes:
    program = CATATONIT.find_executable()
    if not program:
        raise Unavailable("catatonit is missing on the node: run `shoald setup --yes` there")
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", dereference=True) as archive:
        archive.add(program, "pause")
    return buffer.getvalue()
