"""Tests the response headers of a hijacked connection."""

import pytest
from aiohttp.test_utils import make_mocked_request

from worker.api.http import MULTIPLEXED_STREAM_TYPE, _upgrade_response


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        (
            {"Connection": "Upgrade", "Upgrade": "tcp"},
            [
                "HTTP/1.1 101 UPGRADED",
                f"Content-Type: {MULTIPLEXED_STREAM_TYPE}",
                "Connection: Upgrade",
                "Upgrade: tcp",
            ],
        ),
        (
            {"Connection": "Upgrade"},
            ["HTTP/1.1 200 OK", "Content-Type: application/vnd.docker.raw-stream"],
        ),  # as sent by a proxy
        ({}, ["HTTP/1.1 200 OK", "Content-Type: application/vnd.docker.raw-stream"]),
    ],
)
def test_status_is_101_only_if_client_sends_upgrade_header(headers: dict[str, str], expected: list[str]) -> None:
    lines = (
        _upgrade_response(make_mocked_request("POST", "/exec/x/start", headers), MULTIPLEXED_STREAM_TYPE)
        .decode()
        .split("\r\n")
    )
    assert lines[: len(expected)] == expected
    assert len(lines) == len(expected) + 3
