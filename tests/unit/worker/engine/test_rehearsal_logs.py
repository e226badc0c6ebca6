"""Tests that a recovery rehearsal does not contact the real cluster's log server."""

from unittest.mock import AsyncMock, Mock

import pytest

from worker.engine.lifecycle import log_forwarding
from worker.runtime.logdrivers.registry import LOG_DRIVERS


@pytest.mark.parametrize("is_blocked", [True, False])
@pytest.mark.parametrize("driver_name", LOG_DRIVERS)
async def test_log_server_is_used_unless_outbound_is_blocked(
    monkeypatch: pytest.MonkeyPatch, driver_name: str, is_blocked: bool
) -> None:
    driver = Mock(open=AsyncMock())
    monkeypatch.setattr(log_forwarding, "_create_driver", lambda _: driver)
    deps = Mock(blocks_outbound=lambda: is_blocked)
    container = Mock(labels={}, host_config=Mock(log_config=Mock(type=driver_name, config={})))

    await log_forwarding.check_log_server(deps, container)
    assert driver.open.called != is_blocked
    assert log_forwarding.should_forward_logs(deps, container) != is_blocked
