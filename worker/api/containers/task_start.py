"""Lets `docker start` undo `docker stop` on a development node.

A task runs only once, so the request starts the container's service. The new container takes over its names and volumes.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import msgspec

from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import CONTAINER_NUMBER_LABEL
from common.errors import Conflict, NotFound
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation
from common.one_off import ONE_OFF_LABEL
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.membership.manager_api import LocalManagerClient

POLL_INTERVAL = 0.2  # seconds
START_TIMEOUT = 60  # seconds


class FinishedTaskStarter:
    def __init__(self, containers: ContainerManager, manager: LocalManagerClient) -> None:
        self._containers = containers
        self._manager = manager

    async def find(self, ref: str) -> Container | None:
        """Return the container if it is a finished task that starts this way.

        An attached client would wait forever for the old container's output, so the engine has to reject its request.
        """
        container = await self._resolve(ref)
        if container is None or SERVICE_LABEL not in container.labels:
            return None
        if container.state.status != "exited" or container.is_alive or container.attach_waiters.has_waiters:
            return None
        labels = (await self._fetch_service(container)).get("Spec", {}).get("Labels") or {}
        return container if runtime_policy(labels).honors_manual_stops and ONE_OFF_LABEL not in labels else None

    async def _resolve(self, ref: str) -> Container | None:
        """Only the manager knows Compose's names, such as `shop-web-1`."""
        with suppress(NotFound):
            return self._containers.get(ref)
        location = await self._manager.get(f"{LOCATE_PATH}/{quote(ref, safe='')}", None)
        with suppress(NotFound):
            return self._containers.get(msgspec.convert(location, ContainerLocation).container_id) if location else None
        return None

    async def start(self, container: Container) -> None:
        """Return once a successor has started. Raises Conflict if none does, or the manager's error."""
        requested_at = datetime.now(UTC)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + START_TIMEOUT
        path = f"/shoal/v1/cluster/services/{container.labels[SERVICE_LABEL]}/start"

        while not self._has_successor(container, requested_at):
            await self._manager.call("POST", path)  # repeated, because it does nothing until the exit is reported
            health = (await self._fetch_service(container)).get("Health") or {}
            if health.get("DependencyStopped") or health.get("DependencyFailed") or loop.time() > deadline:
                reason = health.get("Why") or "see `shoal ps`"
                raise Conflict(f"the service of container {container.name} was started but is not running: {reason}")
            await asyncio.sleep(POLL_INTERVAL)

    async def _fetch_service(self, container: Container) -> dict[str, Any]:
        filters = json.dumps({"id": [container.labels[SERVICE_LABEL]]})
        services = await self._manager.get("/services", [], filters=filters, status="1")
        return services[0] if services else {}

    def _has_successor(self, container: Container, since: datetime) -> bool:
        slot = _identify_slot(container)
        states = (each.state for each in self._containers.list() if _identify_slot(each) == slot)
        return any(state.status == "running" or (state.started_at and state.started_at > since) for state in states)


def _identify_slot(container: Container) -> tuple[str | None, str | None]:
    return container.labels.get(SERVICE_LABEL), container.labels.get(CONTAINER_NUMBER_LABEL)
