"""Tests the timeout of commands that Shoal runs in containers."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.lifecycle.commands import run_container_command


async def test_command_that_exceeds_its_timeout_is_hung_up() -> None:
    streams = SimpleNamespace(read=asyncio.Future, close=Mock())
    execs: Any = Mock(start=AsyncMock(return_value=streams))
    failure = await run_container_command(execs, Mock(), ExecRequest(cmd=["dump"]), 0.01)
    assert failure == "did not finish within 0.01 seconds"
    execs.hang_up.assert_called_once_with(execs.create.return_value)
    streams.close.assert_called_once()
