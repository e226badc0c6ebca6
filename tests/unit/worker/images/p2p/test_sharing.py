"""Tests that a leader change does not send nodes to the upstream registry for blobs that peers have."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from common.model import Node, NodeDescription, NodeStatus
from common.protocol.wire import BlobInventory, BlobSourceRequest
from manager.dispatcher.p2p import tracker
from manager.dispatcher.p2p.tracker import INDEX_WARMUP_PERIOD, LEADER_WAIT_TIMEOUT, BlobTracker
from manager.dispatcher.remote.managers import NoManagers
from manager.state.bootstrap import new_manager_node
from manager.store.base import Put
from manager.store.memory_log import MemoryLog
from manager.store.store import open_store

DIGEST = b"a" * 32
SOURCE_REQUEST = BlobSourceRequest(id="request", digest=DIGEST)


class FakePeerManagers(NoManagers):
    """Unreachable peer managers. `leader` returns the value of `leader_address`."""

    leads: str | None = ""

    def leader(self) -> str | None:
        return self.leads


class SharingHarness:
    """Simulates one manager in a cluster of two nodes."""

    def __init__(self, others: FakePeerManagers) -> None:
        self.now, self.recounts = 100.0, 0
        self.others = others
        self.sharing = BlobTracker(others._store, others, bytes, self._recount, lambda: self.now)

    def _recount(self) -> None:
        self.recounts += 1

    async def ask(self) -> asyncio.Future[str]:
        """Start a request and return its future, which resolves to the source node's ID or "upstream"."""

        async def resolve_source() -> str:
            found = await self.sharing.find_source("requester", SOURCE_REQUEST)
            return found.node_id or ("upstream" if found.upstream else "")

        asked = asyncio.ensure_future(resolve_source())
        await asyncio.wait([asked], timeout=0.02)
        return asked


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SharingHarness]:
    monkeypatch.setattr(tracker, "LEADER_POLL_INTERVAL", 0.001)
    async with open_store(MemoryLog()) as store:
        await store.commit([Put(_node(name)) for name in ("holder", "requester")])
        yield SharingHarness(FakePeerManagers(store))


def _node(name: str) -> Node:
    described = NodeDescription(peer_address=f"{name}:7946")
    return replace(new_manager_node(name), status=NodeStatus(state="ready"), description=described)


async def test_new_leader_waits_for_holder_reports(world: SharingHarness) -> None:
    asked = await world.ask()
    assert not asked.done()
    assert world.recounts == 1
    world.sharing.handle_report("holder", BlobInventory(public=[DIGEST]))
    assert await asked == "holder"


async def test_unheld_blob_comes_from_upstream_after_the_report_window(world: SharingHarness) -> None:
    asked = await world.ask()
    assert not asked.done()
    world.now += INDEX_WARMUP_PERIOD
    assert await asked == "upstream"


@pytest.mark.parametrize("before", [None, "dead:2377"])
async def test_request_waits_for_a_new_leader(world: SharingHarness, before: str | None) -> None:
    world.others.leads = before
    asked = await world.ask()
    assert not asked.done()
    world.others.leads = ""
    world.sharing.handle_report("holder", BlobInventory(public=[DIGEST]))
    assert await asked == "holder"


async def test_requests_stop_waiting_after_a_long_time_without_a_leader(world: SharingHarness) -> None:
    world.others.leads = None
    asked = await world.ask()
    world.now += LEADER_WAIT_TIMEOUT
    assert await asked == "upstream"
    assert (await world.ask()).done()
