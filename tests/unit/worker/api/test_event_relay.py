"""Tests the relay of the cluster's events to the engine's bus."""

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest

from worker.api.status.events import relay_cluster_events

EVENT = b'{"Type":"service","Action":"create","Actor":{"ID":"s1","Attributes":{}},"time":1,"timeNano":1}\n'


@pytest.mark.parametrize("garbage", [b'{"message":"store unavailable"}', EVENT[:20]])
async def test_relay_reconnects_after_a_line_that_is_no_event(garbage: bytes) -> None:
    """An exception would end the daemon, and with it the node's manager."""
    responses = [garbage, EVENT]

    async def stream_lines(path: str) -> AsyncIterator[bytes]:
        if not responses:
            raise asyncio.CancelledError
        yield responses.pop(0)

    bus = Mock()
    with pytest.raises(asyncio.CancelledError):
        await relay_cluster_events(bus, Mock(has_local_manager=True, stream_lines=stream_lines))
    bus.publish.assert_called_once_with("service", "create", "s1", {}, scope="swarm")
