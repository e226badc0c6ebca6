"""Starts an attached one-off command (common/one_off.py) once its client claims it, and handles the loss of that client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from common.aio.timeouts import wait_event
from common.errors import Conflict, NotFound, Unavailable
from common.one_off import ATTACHED, ONE_OFF_LABEL, SALVAGE_LABEL
from worker.engine.container.container import Container
from worker.engine.container.record import ContainerState
from worker.engine.containers import ContainerManager

CLAIM_TIMEOUT = 30.0  # seconds


def _requires_claim(container: Container) -> bool:
    return container.labels.get(ONE_OFF_LABEL) == ATTACHED


async def wait_for_claim(container: Container) -> None:
    """Return when the container is allowed to start. Raises Unavailable if its client does not connect in time.

    A client that is still uploading files gets more time.
    """
    while _requires_claim(container):
        uploaded = container.uploaded_bytes
        if await wait_event(CLAIM_TIMEOUT, container.claimed):
            return
        if container.uploaded_bytes == uploaded:
            raise Unavailable(f"the client of the one-off command did not connect within {CLAIM_TIMEOUT:g} seconds")


@asynccontextmanager
async def claim_container(
    containers: ContainerManager, container: Container
) -> AsyncIterator[asyncio.Future[ContainerState]]:
    """Let the container start, and yield a future for its exit. Raises Conflict unless it is waiting for a client.

    The block lasts while the client is connected.
    """
    if not _requires_claim(container) or container.claimed.is_set() or container.state.status != "created":
        raise Conflict(f"container {container.name} is not a one-off command that is waiting for its client")
    exited = containers.wait(container.id, "next-exit")
    container.claimed.set()
    try:
        yield exited
    finally:
        container.claimed.clear()
        exited.cancel()
        with suppress(NotFound):
            await _release(containers, container, has_exited=not exited.cancelled())


async def _release(containers: ContainerManager, container: Container, *, has_exited: bool) -> None:
    """Let a running command continue, unless it has ignored an interrupt. Any other must not start, or start again."""
    async with container.lock:
        pass  # let a start in progress finish
    if container.running and not has_exited and not container.was_interrupted:
        await _handle_lost_client(containers, container)
    else:
        await containers.stop_permanently(container.id)


async def release_if_abandoned(containers: ContainerManager, container: Container) -> None:
    """Handle a one-off command whose client lost its connection when the daemon stopped."""
    if _requires_claim(container) and container.running and not container.claimed.is_set():
        await _handle_lost_client(containers, container)


async def _handle_lost_client(containers: ContainerManager, container: Container) -> None:
    if SALVAGE_LABEL in container.labels:
        await containers.stop_permanently(container.id)  # it is a server, which would never exit
    else:
        await containers.end_input(container.id)
