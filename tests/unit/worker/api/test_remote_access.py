"""Tests how a manager's report about its TCP API becomes the state that the dashboard shows."""

from typing import Any

import pytest

from common.errors import Unavailable
from worker.api.cluster.remote_access import classify_listener
from worker.api.tunnel.pool import TunnelNotServed

HOST = {"Host": "tcp://manager:2376"}


@pytest.mark.parametrize(
    ("report", "port", "state", "reason"),
    [
        ({"Host": ""}, 0, "disabled", ""),
        ({"Host": ""}, 2376, "starting", ""),
        (HOST, 2376, "starting", ""),
        (HOST | {"IsListening": True}, 2376, "listening", ""),
        (HOST | {"IsListening": True}, 376, "starting", ""),
        (HOST | {"IsListening": True, "IsConfigured": True}, 0, "listening", ""),
        (HOST | {"ListenError": "in use"}, 2376, "failed", "in use"),
        (TunnelNotServed("node is down"), 2376, "unknown", "node is down"),
        (Unavailable("timed out"), 2376, "unknown", "timed out"),
    ],
)
def test_manager_is_listening_only_if_it_reports_so(report: Any, port: int, state: str, reason: str) -> None:
    actual_state, actual_reason = classify_listener(report, port)
    assert actual_state == state
    assert reason in actual_reason
