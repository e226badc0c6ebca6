"""Tests filtering the output of ps for `docker top`."""

from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
from aiohttp.test_utils import make_mocked_request

from common.auth import caller
from common.auth.caller import Caller
from common.errors import Forbidden, InvalidArgument
from worker.api.containers import stats
from worker.api.containers.stats import parse_ps_output

PS_OUTPUT = """UID          PID    PPID  C STIME TTY          TIME CMD
root           1       0  0 10:00 ?        00:00:01 /sbin/init
root        4711    4700  0 10:01 ?        00:00:00 sh -c sleep 1; echo  x
root        4712    4711  0 10:01 ?        00:00:00 sleep 1
"""


def test_only_the_containers_processes_are_shown() -> None:
    titles, rows = parse_ps_output(PS_OUTPUT, {"4711", "4712"})
    assert titles == ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"]
    assert [row[1] for row in rows] == ["4711", "4712"]
    assert rows[0][-1] == "sh -c sleep 1; echo  x"


@pytest.mark.parametrize("text", ["", "USER COMMAND\nroot sh\n"])
def test_output_without_pid_column_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="Couldn't find PID field"):
        parse_ps_output(text, {"1"})


@pytest.mark.parametrize("role", ["view", "deploy"])
async def test_only_admins_can_pass_custom_ps_args(role: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stats, "_run_ps", AsyncMock(return_value=PS_OUTPUT))
    runtime = MagicMock()
    runtime.pids = AsyncMock(return_value=[4711])
    (route,) = stats.container_top_routes(runtime, MagicMock())
    handler: Any = route.handler  # type: ignore[attr-defined]

    def request_top(arguments: str) -> Any:
        return handler(make_mocked_request("GET", f"/containers/web/top?ps_args={arguments}", match_info={"id": "web"}))

    caller.set_caller(Caller("vera", role, ("shop",)))
    for arguments in ("eww", "-ef+e", "auxe", "-o+pid,environ"):
        with pytest.raises(Forbidden, match="only admins are allowed to pass custom ps arguments"):
            await request_top(arguments)
    for arguments in ("", "-ef", "aux"):
        assert b"4711" in (await request_top(arguments)).body
    caller.set_caller(caller.DAEMON)
    assert (await request_top("eww")).status == 200
