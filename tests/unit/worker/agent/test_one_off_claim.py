"""Tests how long a node waits for the client of a one-off command, and what it does without it."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from common.errors import Unavailable
from common.one_off import ATTACHED, ONE_OFF_LABEL, SALVAGE_LABEL
from tests.harness import virtual_time
from worker.agent.containers.one_off import CLAIM_TIMEOUT, claim_container, release_if_abandoned, wait_for_claim


def test_node_waits_only_while_the_upload_makes_progress() -> None:
    async def scenario(_: object) -> None:
        container: Any = SimpleNamespace(labels={ONE_OFF_LABEL: ATTACHED}, claimed=asyncio.Event(), uploaded_bytes=0)
        waiting = asyncio.create_task(wait_for_claim(container))
        for _ in range(10):
            await asyncio.sleep(CLAIM_TIMEOUT * 0.7)
            container.uploaded_bytes += 1
        assert not waiting.done()

        with pytest.raises(Unavailable, match="did not connect"):
            await asyncio.wait_for(waiting, 3 * CLAIM_TIMEOUT)

    virtual_time.run(scenario)


@pytest.mark.parametrize(
    ("situation", "is_stopped"),
    [("running", False), ("not started", True), ("interrupted", True), ("restarted by a user", True)],
)
async def test_only_an_undisturbed_command_outlives_its_client(situation: str, is_stopped: bool) -> None:
    container: Any = SimpleNamespace(
        id="c",
        labels={ONE_OFF_LABEL: ATTACHED},
        claimed=asyncio.Event(),
        lock=asyncio.Lock(),
        state=SimpleNamespace(status="created"),
    )
    containers = AsyncMock(wait=lambda *_: asyncio.Future())

    async with claim_container(containers, container) as exited:
        container.running = situation != "not started"
        container.was_interrupted = situation == "interrupted"
        if situation == "restarted by a user":
            exited.set_result(container.state)

    assert containers.stop_permanently.called == is_stopped
    assert containers.end_input.called != is_stopped


@pytest.mark.parametrize("is_salvage", [False, True])
async def test_only_a_salvage_stops_after_a_restart_of_the_daemon(is_salvage: bool) -> None:
    labels = {ONE_OFF_LABEL: ATTACHED, SALVAGE_LABEL: ""} if is_salvage else {ONE_OFF_LABEL: ATTACHED}
    container: Any = SimpleNamespace(id="c", labels=labels, claimed=asyncio.Event(), running=True)
    containers = AsyncMock()
    await release_if_abandoned(containers, container)
    assert containers.stop_permanently.called == is_salvage
    assert containers.end_input.called != is_salvage
