"""Tests that a failed update of a sandbox's VIPs is retried."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.network.services import balance, vips


async def test_failed_update_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vips, "RETRY_DELAY", 0.001)
    attempts = 0

    async def fail_three_times(work: Callable[[], None]) -> None:
        nonlocal attempts
        attempts += 1
        if attempts <= 3:
            raise OSError("No buffer space available")

    threads: Any = SimpleNamespace(run=fail_three_times)
    balancer = vips.VipBalancer(threads)
    balancer.add_sandbox("c1", Path("c1"), ["n1"], fresh=True, used=["10.0.0.2"])
    async with background_tasks(balancer.run()):
        await balancer.set_frontends({"n1": {balance.nft_vip_frontend("10.0.0.2"): ("10.0.0.5",)}})
        assert balancer.desired_table("c1", "") is None
        await eventually(lambda: balancer.desired_table("c1", "") is not None)
    assert attempts == 4
