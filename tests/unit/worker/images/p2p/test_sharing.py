"""Tests that a leader change does not send nodes to the upstream registry for blobs that peers have."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from common.model import Node, NodeDescription, NodeStatus
from common.protocol.wire import BlobInventory, BlobSourceRequest
from manager.dispatcher.p2p import tracker
from manager.dispatcher.p2p.tracker import INDEX_WARMUP_PERIOD, LEADER_WAIT_TIMEOUT, BlobTracker
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.state.bootstrap import new_manager_node
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store

DIGEST = b"a" * 32
SOURCE_REQUEST = BlobSourceRequest(id="request", digest=DIGEST)


class FakePeerManagers(NoRemoteManagers):
    """Unreachable peer managers. `leader` returns the value of `leader_address`."""

    leader_address: str | None = ""

    def leader(self) -> str | None:
        return self.leader_address


class SharingHarness:
    """Simulates one manager in a cluster of two nodes."""

    def __init__(self, others: FakePeerManagers) -> None:
        self.now, self.inventory_requests = 100.0, 0
        self.managers = others
        self.tracker = BlobTracker(others._store, others, bytes, self._request_inventory, lambda: self.now)

    def _request_inventory(self) -> None:
        self.inventory_requests += 1

    async def request_source(self) -> asyncio.Future[str]:
        """Start a request and return its future, which resolves to the source node's ID or "upstream"."""

        async def resolve_source() -> str:
            source = await self.tracker.find_source("requester", SOURCE_REQUEST)
            return source.node_id or ("upstream" if source.upstream else "")

        lookup = asyncio.ensure_future(resolve_source())
        await asyncio.wait([lookup], timeout=0.02)
        return lookup


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SharingHarness]:
    monkeypatch.setattr(tracker, "LEADER_POLL_INTERVAL", 0.001)
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(_node(name)) for name in ("holder", "requester")])
        yield SharingHarness(FakePeerManagers(store))


def _node(name: str) -> Node:
    description = NodeDescription(peer_address=f"{name}:7946")
    return replace(new_manager_node(name), status=NodeStatus(state="ready"), description=description)


async def test_new_leader_waits_for_holder_reports(harness: SharingHarness) -> None:
    lookup = await harness.request_source()
    assert not lookup.done()
    assert harness.inventory_requests == 1
    harness.tracker.handle_report("holder", BlobInventory(public=[DIGEST]))
    assert await lookup == "holder"


async def test_unheld_blob_comes_from_upstream_after_the_report_window(harness: SharingHarness) -> None:
    lookup = await harness.request_source()
    assert not lookup.done()
    harness.now += INDEX_WARMUP_PERIOD
    assert await lookup == "upstream"


@pytest.mark.parametrize("old_leader", [None, "dead:2377"])
async def test_request_waits_for_a_new_leader(harness: SharingHarness, old_leader: str | None) -> None:
    harness.managers.leader_address = old_leader
    lookup = await harness.request_source()
    assert not lookup.done()
    harness.managers.leader_address = ""
    harness.tracker.handle_report("holder", BlobInventory(public=[DIGEST]))
    assert await lookup == "holder"


async def test_requests_stop_waiting_after_a_long_time_without_a_leader(harness: SharingHarness) -> None:
    harness.managers.leader_address = None
    lookup = await harness.request_source()
    harness.now += LEADER_WAIT_TIMEOUT
    assert await lookup == "upstream"
    assert (await harness.request_source()).done()
