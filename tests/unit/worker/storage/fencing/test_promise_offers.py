"""Tests the offers and releases of promises between the only manager's node b and the primary a, with the real handlers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, NotFound, Unavailable
from common.model import SECOND
from common.model.volume_placement import FAILOVER_NEVER
from tests.harness.leases import LeaseHarness, make_volume_placement
from worker.storage.fencing import lease, offer_file, peer_lease_server, promise_offers
from worker.storage.fencing.held_promises import OfferedPromise, PromiseOffer, PromiseReleaseRequest
from worker.storage.fencing.peer_lease_client import OFFER_PATH, RELEASE_PATH, VolumePeerLeaseClient, call_peer
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.fencing.promise_offers import offer_promises_during_stall, offer_promises_for_reboot
from worker.storage.fencing.promise_releases import PromiseReleaser

PLACEMENT = replace(make_volume_placement(), addresses={"a": "a:1", "b": "b:1"})


class TwoServers(LeaseHarness):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.lease.set_desired([PLACEMENT])
        self.lease.record_leader_ack(self.now)
        self.placements = {"data": PLACEMENT}  # of node b
        self.is_only_manager = True
        self.offered = asyncio.Event()
        self.peers: Any = SimpleNamespace(keep_open=nullcontext, request=self._request)
        self.client = VolumePeerLeaseClient(self.lease, self.peers, lambda: self.now)
        self.file = directory / "promises"
        self.start_server()
        self.routes = {(each.method, each.path): each.handler for each in (*self.client.routes(), self.server.route())}

    def start_server(self) -> None:
        self.server = VolumePeerLeaseServer(
            self.file,
            lambda: "b",
            lambda: self.placements,
            lambda: False,
            lambda: self.now,
            lambda: self.is_only_manager,
        )
        self.releaser = PromiseReleaser(self.server, self.peers)

    @asynccontextmanager
    async def _request(self, method: str, address: str, path: str, data: bytes | None) -> AsyncIterator[Any]:
        if (method, path) not in self.routes:
            raise NotFound("page not found")
        request: Any = SimpleNamespace(read=partial(asyncio.sleep, 0, data))
        caller: Any = SimpleNamespace(node_id="b" if address == "a:1" else "a")
        response: Any = await self.routes[method, path](request, caller)
        if (method, path) == ("POST", OFFER_PATH):
            self.offered.set()
        yield SimpleNamespace(status=response.status, read=partial(asyncio.sleep, 0, response.body or b""))

    async def reserve(self) -> None:
        self.server.update_reservations()
        await self.server.persist()

    async def shut_down(self) -> None:
        await offer_promises_for_reboot(self.server, self.releaser, self.peers)

    @property
    def has_offer(self) -> bool:
        return not self.lease.held_promises.list_nodes_without_offer(PLACEMENT)


@pytest.fixture
def servers(tmp_path: Path) -> TwoServers:
    return TwoServers(tmp_path)


def fill_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(peer_lease_server, "write_file_atomically", fail)


async def test_offer_for_a_reboot_is_stored_and_renews_the_lease_for_four_timeouts(servers: TwoServers) -> None:
    await servers.shut_down()
    servers.start_server()
    assert servers.server.seconds_until_promotable("data") == 300

    servers.routes.clear()
    for seconds, lease_age in ((240, 0), (5, 5)):
        servers.now += seconds
        await servers.client._renew_from_peers(PLACEMENT)
        assert servers.lease.seconds_since_renewal() == lease_age


async def test_promise_that_cannot_be_stored_is_not_offered(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await servers.reserve()
    fill_disk(monkeypatch)
    await servers.shut_down()
    assert not servers.has_offer


async def test_stalled_disk_does_not_block_the_shutdown(servers: TwoServers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(promise_offers, "SHUTDOWN_OFFER_TIMEOUT", 0.01)
    monkeypatch.setattr(servers.server, "persist", asyncio.Event().wait)
    await servers.shut_down()
    assert not servers.has_offer


@pytest.mark.parametrize("reason", ["old primary", "other managers", "manual failover", "may start empty"])
async def test_shutdown_promises_nothing_that_is_of_no_use(servers: TwoServers, reason: str) -> None:
    if reason == "old primary":
        servers.routes.clear()
    servers.is_only_manager = reason != "other managers"
    timeout = FAILOVER_NEVER if reason == "manual failover" else 60 * SECOND
    spec = replace(PLACEMENT.spec, failover_after=timeout, reprovision=reason == "may start empty")
    servers.placements["data"] = replace(PLACEMENT, spec=spec)
    await servers.shut_down()
    assert not servers.server.promise_durations()


@pytest.mark.parametrize("is_reserved", [True, False])
async def test_full_disk_allows_only_reserved_promises(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch, is_reserved: bool
) -> None:
    servers.is_only_manager = is_reserved
    await servers.reserve()
    fill_disk(monkeypatch)
    with nullcontext() if is_reserved else pytest.raises(Unavailable, match="No space left"):
        await servers.client._request_promise(PLACEMENT, "b")


@pytest.mark.parametrize("is_reserved", [True, False])
async def test_stall_offers_only_reserved_promises(servers: TwoServers, is_reserved: bool) -> None:
    if is_reserved:
        await servers.reserve()
    offers = asyncio.create_task(offer_promises_during_stall(servers.server, servers.peers))
    await asyncio.wait_for(servers.offered.wait(), 10)
    offers.cancel()
    assert servers.has_offer == is_reserved
    assert servers.server.seconds_until_promotable("data") == (70 if is_reserved else 0)


async def test_reservation_is_unusable_once_its_removal_may_be_on_disk(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await servers.reserve()
    fill_disk(monkeypatch)
    servers.is_only_manager = False
    with pytest.raises(OSError, match="No space left"):
        await servers.reserve()
    assert not servers.server.promise_for_stall([PLACEMENT])


async def test_stall_offers_nothing_for_a_volume_that_has_just_failed_over(servers: TwoServers) -> None:
    await servers.reserve()
    servers.placements["data"] = replace(PLACEMENT, primary="b", epoch=2)
    assert not servers.server.promise_for_stall([PLACEMENT])


async def test_release_shortens_the_promise_to_the_lease_and_ends_it_after_a_leader_ack(servers: TwoServers) -> None:
    await servers.shut_down()
    servers.now += 100
    await servers.client._renew_from_peers(PLACEMENT)
    servers.now += 5
    servers.start_server()
    await servers.releaser._request_releases()
    assert not servers.has_offer
    assert servers.server.seconds_until_promotable("data") == 55

    servers.lease.record_leader_ack(servers.now)
    await servers.releaser._request_releases()
    assert servers.server.seconds_until_promotable("data") == 0


async def test_node_that_shuts_down_does_not_take_its_offer_back(servers: TwoServers) -> None:
    await servers.shut_down()
    await servers.releaser._request_releases()
    assert servers.has_offer


async def test_promise_of_the_previous_release_runs_out(servers: TwoServers) -> None:
    servers.file.write_text('{"boot": "another", "given": {"data": [5.0, 60.0]}}')
    servers.start_server()
    servers.now += 1
    servers.lease.record_leader_ack(servers.now)
    await servers.releaser._request_releases()
    assert servers.server.seconds_until_promotable("data") == 59


def test_ticket_is_valid_only_for_the_daemon_that_issued_it(servers: TwoServers) -> None:
    offer = PromiseOffer(servers.lease.held_promises.issue_ticket(), [OfferedPromise("data", 1, 300)])
    with pytest.raises(Conflict, match="ticket is outdated"):
        servers.start().held_promises.accept_offer("b", offer)


def has_offer_after_restart(servers: TwoServers) -> bool:
    return not servers.start().held_promises.list_nodes_without_offer(PLACEMENT)


async def test_offer_survives_a_restart_of_the_daemon_but_not_a_reboot(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await servers.shut_down()
    assert has_offer_after_restart(servers)
    monkeypatch.setattr(lease, "boot_id", lambda: "next boot")
    assert not has_offer_after_restart(servers)


async def test_damaged_offer_file_is_ignored(servers: TwoServers) -> None:
    await servers.shut_down()
    (servers.directory / offer_file.OFFER_FILE).write_text("{")
    assert not has_offer_after_restart(servers)


@pytest.mark.parametrize("is_disk_full", [False, True])
async def test_released_offer_does_not_return_after_a_restart(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch, is_disk_full: bool
) -> None:
    held = servers.lease.held_promises
    await servers.shut_down()
    held.accept_offer("c", PromiseOffer(held.issue_ticket(), [OfferedPromise("other", 1, 300)]))
    if is_disk_full:
        monkeypatch.setattr(offer_file, "write_file_atomically", Mock(side_effect=OSError(28, "No space left")))
    held.release("b", ["data"], servers.placements, servers.now)
    assert not has_offer_after_restart(servers)


async def test_offer_that_cannot_be_deleted_is_not_given_up(
    servers: TwoServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = servers.lease.held_promises
    await servers.shut_down()
    monkeypatch.setattr(Path, "unlink", Mock(side_effect=OSError(30, "Read-only file system")))
    with pytest.raises(Unavailable, match="failed to delete the offered promises"):
        held.release("b", ["data"], servers.placements, servers.now)
    with pytest.raises(Unavailable, match="failed to delete the offered promises"):
        held.begin_session()
    assert servers.has_offer


async def test_offer_does_not_apply_to_another_epoch(servers: TwoServers) -> None:
    await servers.shut_down()
    assert servers.lease.held_promises.list_nodes_without_offer(replace(PLACEMENT, epoch=3)) == ["b"]


async def test_invalid_release_requests_are_rejected(servers: TwoServers) -> None:
    with pytest.raises(Conflict, match="addressed to another node"):
        await call_peer(servers.peers, "POST", "a:1", RELEASE_PATH, PromiseReleaseRequest("c", ["data"]), dict)
    with pytest.raises(InvalidArgument, match="invalid message"):
        await call_peer(servers.peers, "POST", "a:1", RELEASE_PATH, {"to": "a"}, dict)
