"""Stops and restores Compose's containers. The import's record has their original states, so every step can be repeated."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from common.errors import Conflict, Forbidden, ShoalError
from common.model.compose_import import ComposeContainer, ComposeImport
from worker.compose_import.engine import ComposeEngine, Document, health_of, project_filter, restart_policy_of

HEALTH_TIMEOUT = 60.0  # seconds that a restored container's dependents wait for it
HEALTH_POLL_INTERVAL = 0.25  # seconds


class ComposeContainers:
    """All methods raise ShoalError."""

    def __init__(self, engine: ComposeEngine, record: ComposeImport) -> None:
        self._engine = engine
        self._stack = record.stack
        self._containers = record.containers
        self._start_times: dict[str, str] = {}  # by ID, as of the stop

    async def inspect(self) -> dict[str, Document]:
        return {document["Id"]: document for document in await self._engine.inspect_project(self._stack)}

    async def check_unchanged(self) -> None:
        current = {
            id: (each["State"]["Running"], restart_policy_of(each)) for id, each in (await self.inspect()).items()
        }
        if current != {each.id: (each.is_running, each.restart_policy) for each in self._containers}:
            raise Conflict("Compose's containers have changed since the import began: run it again")

    async def stop(self) -> None:
        """Stop the containers, dependents first, so that they do not return at boot."""
        for container in self._containers:
            await self._engine.set_restart_policy(container.id, "no")
        await self._stop_in_order(self._containers)
        self._start_times = {id: each["State"]["StartedAt"] for id, each in (await self.inspect()).items()}

    async def check_still_stopped(self) -> None:
        for id, document in (await self.inspect()).items():
            if document["State"]["Running"] or document["State"]["StartedAt"] != self._start_times.get(id):
                raise Conflict(
                    f"container {document['Name'].removeprefix('/')} was started during the import: disable the systemd "
                    "unit or other tool that starts it"
                )

    async def finish_interrupted_stop(self) -> None:
        """Stop the containers that may still be stopping. The engine would ignore a start, and then complete the stop."""
        disabled = {id for id, document in (await self.inspect()).items() if restart_policy_of(document) == "no"}
        await self._stop_in_order(each for each in self._containers if each.is_running and each.id in disabled)

    async def restore(self) -> None:
        """Restore the restart policies, and start the containers that were running. One failure does not hold back the others."""
        # A `docker compose up` during the import may have recreated a container that the fence then kept from starting.
        current = {document["Name"].removeprefix("/"): id for id, document in (await self.inspect()).items()}
        containers = [replace(each, id=current.get(each.name, each.id)) for each in self._containers]
        containers = [container for container in containers if container.id in current.values()]
        for container in containers:
            await self._engine.set_restart_policy(container.id, container.restart_policy, container.restart_attempts)

        errors = []
        dependencies: list[str] = []
        for ids in _group_by_start_order(container for container in containers if container.is_running):
            await self._wait_until_healthy(dependencies)
            errors += await _call_for_each(self._engine.start, ids)
            dependencies = ids
        if errors:
            raise errors[0]

    async def remove(self) -> None:
        """Remove the containers and the project's unused networks. Their volumes stay."""
        for container in self._containers:
            await self._engine.delete(f"/containers/{container.id}", force="1")
        for network in await self._engine.get("/networks", filters=project_filter(self._stack)):
            if network["Scope"] == "local":
                with suppress(Conflict, Forbidden):  # in use
                    await self._engine.delete(f"/networks/{network['Id']}")

    async def _stop_in_order(self, containers: Iterable[ComposeContainer]) -> None:
        for ids in reversed(_group_by_start_order(containers)):
            if errors := await _call_for_each(self._engine.stop, ids):
                raise errors[0]

    async def _wait_until_healthy(self, ids: list[str]) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(HEALTH_TIMEOUT):
                while True:
                    documents = await self.inspect()
                    if all(health_of(documents[id]) != "starting" for id in ids if id in documents):
                        return
                    await asyncio.sleep(HEALTH_POLL_INTERVAL)


def _group_by_start_order(containers: Iterable[ComposeContainer]) -> list[list[str]]:
    order = attrgetter("start_order")
    return [[container.id for container in group] for _, group in groupby(sorted(containers, key=order), order)]


async def _call_for_each(call: Callable[[str], Awaitable[None]], ids: list[str]) -> list[ShoalError]:
    errors = []

    async def attempt(id: str) -> None:
        try:
            await call(id)
        except ShoalError as error:
            errors.append(error)

    await asyncio.gather(*map(attempt, ids))
    return errors
