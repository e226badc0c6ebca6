"""Ties the container of an attached one-off command (common/one_off.py) to the client that claims it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from common.aio.timeouts import wait_event
from common.errors import Conflict, NotFound, Unavailable
from common.one_off import ATTACHED, ONE_OFF_LABEL
from worker.engine.container.container import Container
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
async def claim_container(containers: ContainerManager, container: Container) -> AsyncIterator[None]:
    """Let the container run for the duration of the block. Raises Conflict unless it is waiting for a client."""
    if not _requires_claim(container) or container.claimed.is_set() or container.state.status != "created":
        raise Conflict(f"container {container.name} is not a one-off command that is waiting for its client")
    container.claimed.set()
    try:
        yield
    finally:
        container.claimed.clear()
        with suppress(NotFound):
            async with container.lock:
                pass  # let a start in progress finish, so that it can be stopped
            await containers.stop_permanently(container.id)


async def kill_if_abandoned(containers: ContainerManager, container: Container) -> None:
    """Kill a one-off command whose client lost its connection when the daemon stopped."""
    if _requires_claim(container) and container.running and not container.claimed.is_set():
        container.is_final_run = True
        with suppress(Conflict, NotFound):
            await containers.kill(container.id)
