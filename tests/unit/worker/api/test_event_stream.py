"""Tests the batches and the end of an event stream."""

import asyncio
import json
import time
from unittest.mock import Mock

import pytest
from aiohttp.test_utils import TestClient, TestServer

from common.api.http import create_http_application
from worker.api.status.events import EventEndpoints
from worker.host.events import MAX_BACKLOG, MAX_BATCH_SIZE, EventBus


async def test_slow_reader_gets_every_event_before_until_and_none_after() -> None:
    bus = EventBus()
    for name in ("first", "second"):
        bus.publish("volume", "create", name, {})
    until = time.time_ns()
    bus.publish("volume", "create", "late", {})

    received = []
    async for events in EventEndpoints(bus, Mock())._live_events(0, until):
        await asyncio.sleep(0)  # as masking and a full socket do
        received += [event.actor.id for event in events]
    assert received == ["first", "second"]


async def test_lagging_subscriber_gets_its_backlog_in_batches_before_it_is_dropped() -> None:
    bus = EventBus()
    bus.publish("volume", "create", "past")
    batches = bus.subscribe_batches(since_nano=0)
    assert [event.actor.id for event in await anext(batches)] == ["past"]

    for number in range(MAX_BACKLOG + 10):
        bus.publish("volume", "create", str(number))
    received = [batch async for batch in batches]
    assert {len(batch) for batch in received} == {MAX_BATCH_SIZE}
    assert [int(event.actor.id) for batch in received for event in batch] == [*range(MAX_BACKLOG)]


@pytest.mark.parametrize("query", ["since=1&until={now}", "since=1"])
async def test_each_matching_event_is_an_http_chunk_of_its_own(query: str) -> None:
    bus = EventBus()
    for number in range(3 * MAX_BATCH_SIZE):
        bus.publish("volume" if number > MAX_BATCH_SIZE else "network", "create", str(number))
    now = "{}.{:09}".format(*divmod(time.time_ns(), 10**9))
    app = create_http_application()
    app.add_routes(EventEndpoints(bus, Mock()).routes())

    path = f'/events?filters={{"type":["volume"]}}&{query.format(now=now)}'
    async with TestClient(TestServer(app)) as client, client.get(path) as response:
        for number in range(MAX_BATCH_SIZE + 1, 3 * MAX_BATCH_SIZE):
            chunk, is_complete = b"", False
            while not is_complete:
                data, is_complete = await response.content.readchunk()
                chunk += data
            assert json.loads(chunk)["Actor"]["ID"] == str(number)
