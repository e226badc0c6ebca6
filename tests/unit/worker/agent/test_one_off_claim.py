"""Tests how long a node waits for the client of a one-off command."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from common.errors import Unavailable
from common.one_off import ATTACHED, ONE_OFF_LABEL
from tests.harness import virtual_time
from worker.agent.containers.one_off import CLAIM_TIMEOUT, wait_for_claim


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
