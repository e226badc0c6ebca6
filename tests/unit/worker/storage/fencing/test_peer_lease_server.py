"""A replica is not promoted while a lease that it granted to the primary is valid, and it grants only leases that it can honor."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import VolumePlacement
from tests.unit.worker.storage.fencing.test_deadlines import make_volume_placement
from worker.storage.fencing import peer_lease_server
from worker.storage.fencing.peer_lease_server import PeerLeaseServer, PromiseRequest

LEASE_REQUEST = PromiseRequest(to="b", name="data", epoch=1, seconds=60)


class PeerLeaseHarness:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.now = 5000.0
        self.homes: dict[str, VolumePlacement] = {"data": make_volume_placement()}
        self.hears = False
        self.start()

    def start(self) -> None:
        self.promises = PeerLeaseServer(
            self.folder / "promises", lambda: "b", lambda: self.homes, lambda: self.hears, lambda: self.now
        )


@pytest.fixture
def world(tmp_path: Path) -> PeerLeaseHarness:
    return PeerLeaseHarness(tmp_path)


def test_replica_waits_until_its_longest_grant_expires(world: PeerLeaseHarness) -> None:
    assert world.promises.time_remaining("data") <= 0
    world.promises.grant_promise("a", LEASE_REQUEST)
    world.now += 20
    world.promises.grant_promise("a", LEASE_REQUEST)
    world.promises.grant_promise("a", replace(LEASE_REQUEST, seconds=5))
    assert world.promises.time_remaining("data") == 60


def test_grant_survives_daemon_restart(world: PeerLeaseHarness) -> None:
    world.promises.grant_promise("a", LEASE_REQUEST)
    world.promises._save()
    world.now += 20
    world.start()
    assert world.promises.time_remaining("data") == 40


def test_grant_restarts_with_full_duration_after_reboot(
    world: PeerLeaseHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.promises.grant_promise("a", LEASE_REQUEST)
    world.promises._save()
    monkeypatch.setattr(peer_lease_server, "boot_id", lambda: "another")
    world.now = 10.0
    world.start()
    assert world.promises.time_remaining("data") == 60


def test_grant_is_denied_if_manager_is_reachable_or_primary_is_stale(world: PeerLeaseHarness) -> None:
    world.hears = True
    with pytest.raises(Conflict, match="the replica node is connected to a manager"):
        world.promises.grant_promise("a", LEASE_REQUEST)
    world.hears = False
    for known in (
        replace(make_volume_placement(), epoch=2, primary="c"),
        replace(make_volume_placement(), epoch=2),
        replace(make_volume_placement(), primary="c"),
    ):
        world.homes["data"] = known
        with pytest.raises(Conflict, match="does not recognize node a as the primary of volume data"):
            world.promises.grant_promise("a", LEASE_REQUEST)
    world.homes.clear()
    with pytest.raises(Conflict, match="does not recognize node a as the primary"):
        world.promises.grant_promise("a", LEASE_REQUEST)
    with pytest.raises(Conflict, match=r"addressed to another node \(c\)"):
        world.promises.grant_promise("a", replace(LEASE_REQUEST, to="c"))
    assert world.promises.time_remaining("data") <= 0


def test_request_with_newer_epoch_is_granted(world: PeerLeaseHarness) -> None:
    world.promises.grant_promise("c", replace(LEASE_REQUEST, epoch=2))
    assert world.promises.time_remaining("data") == 60
