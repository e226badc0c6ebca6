"""Lets `docker start` undo `docker stop` for a `shoal up` service.

A task runs only once, so the request has a manager replace it. The new container takes over its names, files and volumes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime

import msgspec

from common.errors import Conflict, Forbidden, NotFound, Unavailable
from common.protocol import task_start
from common.protocol.task_start import TaskStartProgress
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.container.project_slots import identify_project_slot
from worker.engine.containers import ContainerManager
from worker.membership.manager_api import LocalManagerClient

POLL_INTERVAL = 0.2  # seconds
START_TIMEOUT = 60  # seconds


class FinishedTaskStarter:
    def __init__(self, containers: ContainerManager, manager: LocalManagerClient, node_id: Callable[[], str]) -> None:
        self._containers = containers
        self._manager = manager
        self._node_id = node_id

    def can_start(self, container: Container) -> bool:
        """Return whether the container is a finished task that starts this way.

        An attached client would wait forever for the old container's output, so the engine has to reject its request.
        """
        if container.state.status != "exited" or container.is_alive or container.attach_waiters.has_waiters:
            return False
        return identify_project_slot(container) is not None

    async def start(self, container: Container) -> None:
        """Return once a successor has started here, or is assigned to another node. Raises Conflict or Unavailable."""
        requested_at = datetime.now(UTC)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + START_TIMEOUT

        while not self._has_successor(container, requested_at):
            progress = await self._request_start(
                container
            )  # repeated, because it does nothing until the exit is reported
            if progress.is_blocked or loop.time() > deadline:
                reason = progress.reason or "see `shoal ps`"
                raise Conflict(f"the service of container {container.name} was started but is not running: {reason}")
            if progress.node_id not in ("", self._node_id()):
                return
            await asyncio.sleep(POLL_INTERVAL)

    async def _request_start(self, container: Container) -> TaskStartProgress:
        labels = container.labels
        path = task_start.PATH.format(id=labels[SERVICE_LABEL], task=labels[TASK_LABEL])
        prefix = f"cannot start container {container.name}"
        command = f"`shoal start {labels.get(SERVICE_NAME_LABEL, 'SERVICE')}`"
        try:
            return msgspec.json.decode(await self._manager.call_any("POST", path, None), type=TaskStartProgress)
        except Conflict as error:
            raise Conflict(f"{prefix}: {error.message}") from None
        except (NotFound, Forbidden) as error:
            raise Conflict(f"{prefix} ({error.message}): run {command} on a manager") from None
        except Unavailable as error:
            raise Unavailable(
                f"{prefix} without a manager ({error.message}): try again later, or run {command}"
            ) from None

    def _has_successor(self, container: Container, since: datetime) -> bool:
        slot = identify_project_slot(container)
        states = (each.state for each in self._containers.list() if identify_project_slot(each) == slot)
        return any(state.status == "running" or (state.started_at and state.started_at > since) for state in states)
