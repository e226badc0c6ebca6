"""A moved manager repeats its new address to workers that are down, and is otherwise idle."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from typing import Any

from tests.harness import virtual_time
from worker.peers.manager_moves import ManagerMoveAnnouncer

HOUR = 3600


class FakeCluster:
    """Acts as the local manager and as the peer client, for a cluster with one worker."""

    def __init__(self) -> None:
        self.worker_state = "ready"
        self.events: asyncio.Queue[bytes] = asyncio.Queue()
        self.listings = 0
        self.announcements = 0

    def set_worker_state(self, state: str) -> None:
        self.worker_state = state
        self.events.put_nowait(b'{"Type": "node"}')

    async def get(self, *_: Any, **__: Any) -> list[dict[str, Any]]:
        self.listings += 1
        return [{"Description": {"Peers": "10.0.0.2:2378"}, "Status": {"State": self.worker_state}}]

    def request(self, *_: Any) -> Any:
        return nullcontext(SimpleNamespace(content=self._stream_events()))

    async def _stream_events(self) -> AsyncIterator[bytes]:
        while True:
            yield await self.events.get()

    def keep_open(self) -> Any:
        return nullcontext()

    @asynccontextmanager
    async def checked_request(self, *_: Any, **__: Any) -> AsyncIterator[None]:
        self.announcements += 1
        yield


def test_workers_are_listed_again_only_after_a_node_changes() -> None:
    virtual_time.run(check_announcements)


async def check_announcements(_: virtual_time.VirtualTimeLoop) -> None:
    cluster: Any = FakeCluster()
    identity = SimpleNamespace(former_addresses=["10.0.0.1:2377"], advertise="10.0.0.9:2377")
    membership: Any = SimpleNamespace(
        identity=identity, runs_manager=True, wait_for_identity_switch=asyncio.Event().wait
    )
    announcer = asyncio.create_task(ManagerMoveAnnouncer(membership, cluster, cluster).run())

    await asyncio.sleep(HOUR)
    cluster.events.put_nowait(b'{"Type": "service"}')
    await asyncio.sleep(HOUR)
    assert (cluster.announcements, cluster.listings) == (1, 2)

    cluster.set_worker_state("down")
    await asyncio.sleep(HOUR)
    assert cluster.announcements > 100

    cluster.set_worker_state("ready")
    await asyncio.sleep(HOUR)
    listings = cluster.listings
    await asyncio.sleep(HOUR)
    assert cluster.listings == listings

    announcer.cancel()
    await asyncio.gather(announcer, return_exceptions=True)
