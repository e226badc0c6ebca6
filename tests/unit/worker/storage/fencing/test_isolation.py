"""Tests when an isolated primary suspends and resumes the writers of its replicated volumes."""

import asyncio
import socket
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.model import VolumeState
from common.model.volume_placement import FAILOVER_NEVER
from common.net import connect
from common.net.connect import is_host_reachable
from tests.harness.leases import LeaseHarness, fake_container, make_volume_placement
from worker.agent.connection import NodeRemoved, SessionRefused
from worker.agent.session.client import ManagerSession
from worker.engine.container.record import ContainerState
from worker.engine.lifecycle import freezer
from worker.storage.fencing.held_promises import OfferedPromise, PromiseOffer
from worker.storage.fencing.isolation import FAILED_PROBES_TO_SUSPEND, IsolationMonitor


def replicated_volume(name, **addresses):
    states = dict.fromkeys(addresses, VolumeState(epoch=1))
    return replace(make_volume_placement(name), replicas=[*addresses], addresses=addresses, states=states)


class Primary(LeaseHarness):
    def __init__(self, directory):
        super().__init__(directory)
        state = {"running": True, "paused": False, "suspended": False}
        self.db = fake_container("db", "data", name="db", lock=asyncio.Lock(), **state)
        self.cache = fake_container("cache", "cache", **state)
        self.containers = [self.db, self.cache]
        self.placement = replicated_volume("data", b="replica:1")
        self.lease.set_desired([self.placement])
        self.lease.record_leader_ack(self.now)
        self.reachable = {"self:1", "unix:///manager"}
        self.managers = ["unix:///manager", "manager:1"]
        self.monitor = IsolationMonitor(self.lease, lambda: self.managers, self._probe)

    async def _probe(self, address):
        return address in self.reachable

    async def advance(self, seconds):
        for _ in range(seconds):
            self.now += 1
            await self.monitor.check_isolation()


@pytest.fixture
def primary(tmp_path, monkeypatch):
    monkeypatch.setattr(freezer, "suspend_container", lambda container, _: setattr(container, "suspended", True))
    monkeypatch.setattr(freezer, "resume_container", lambda container, *_: setattr(container, "suspended", False))
    return Primary(tmp_path)


async def test_writers_are_suspended_until_the_lease_is_renewed(primary):
    await primary.advance(4)
    assert not primary.db.suspended

    await primary.advance(1)
    assert primary.db.suspended
    assert not primary.cache.suspended

    primary.reachable.add("replica:1")
    await primary.advance(1)
    assert primary.db.suspended

    primary.lease.renew_from_replica_promises(primary.placement, primary.now)
    assert not primary.db.suspended


async def test_writers_keep_running_while_an_offer_rules_out_a_failover(primary):
    held = primary.lease.held_promises
    held.accept_offer("b", PromiseOffer(held.issue_ticket(), [OfferedPromise("data", 1, 80)]))
    await primary.advance(20)
    assert not primary.db.suspended

    await primary.advance(FAILED_PROBES_TO_SUSPEND)
    assert primary.db.suspended


async def test_writer_that_a_user_has_paused_is_suspended_too(primary):
    primary.db.paused = True
    await primary.advance(5)
    assert primary.db.suspended


@pytest.mark.parametrize("cause", ["manually_stopped", "stopped_by_shutdown"])
async def test_stopping_writer_is_not_suspended(primary, cause):
    primary.db.state = ContainerState(**{cause: True})
    await primary.advance(10)
    assert not primary.db.suspended


@pytest.mark.parametrize("peer", ["manager:1", "replica:1"])
async def test_one_reachable_peer_prevents_suspension(primary, peer):
    primary.reachable.add(peer)
    await primary.advance(30)
    assert not primary.db.suspended


@pytest.mark.parametrize(
    ("managers", "reachable", "is_suspended"),
    [
        ("m1", "m1", False),
        ("m1", "replica:1", False),
        ("m1 m2", "m1", False),
        ("m1 m2 m3", "m1", True),
        ("m1 m2 m3", "m1 m2", False),
        ("m1 m2 m3", "replica:1", False),
        ("unix:///manager m2 m3", "m2", False),
        ("unix:///manager m2 m3", "", True),
        ("m1 m2 m3 m4", "m1 m2", False),
        ("unix:///manager m2 m3 m4 m5", "m2", True),
    ],
)
async def test_writer_needs_its_replica_unless_the_silent_managers_lack_a_quorum(
    primary, managers, reachable, is_suspended
):
    primary.managers = managers.split()
    primary.reachable = {*reachable.split()}
    await primary.advance(5)
    assert primary.db.suspended == is_suspended


async def test_replica_of_another_volume_does_not_keep_a_writer_running(primary):
    primary.managers = ["m1"]
    primary.lease.set_desired([primary.placement, replicated_volume("cache", c="other:1")])
    primary.reachable = {"other:1"}
    await primary.advance(30)
    assert (primary.db.suspended, primary.cache.suspended) == (True, False)


@pytest.mark.parametrize(("silent", "is_suspended"), [("filled", True), ("empty", False), ("promising", False)])
async def test_second_replica_suspends_the_writer_only_if_it_could_be_promoted(primary, silent, is_suspended):
    placement = replicated_volume("data", b="replica:1", c="other:1")
    if silent == "empty":
        placement = replace(placement, states=primary.placement.states)
    if silent == "promising":
        held = primary.lease.held_promises
        held.accept_offer("c", PromiseOffer(held.issue_ticket(), [OfferedPromise("data", 1, 300)]))

    primary.managers = ["m1"]
    primary.lease.set_desired([placement])
    primary.reachable = {"replica:1"}
    await primary.advance(30)
    assert primary.db.suspended == is_suspended


async def test_probes_that_failed_during_an_offered_promise_do_not_count_after_its_release(primary):
    held = primary.lease.held_promises
    promise = OfferedPromise("data", primary.placement.epoch, 300)
    held.accept_offer("b", PromiseOffer(held.issue_ticket(), [promise]))
    await primary.advance(20)

    held.release("b", ["data"], primary.lease.placements, primary.lease.lease_clock.last_acked_heartbeat)
    await primary.advance(2)
    assert not primary.db.suspended

    await primary.advance(1)
    assert primary.db.suspended


async def test_stall_of_the_primary_is_not_a_partition(primary):
    primary.now += 20
    await primary.advance(1)
    assert not primary.db.suspended


async def test_writer_with_an_expired_lease_resumes_only_after_a_renewal(primary):
    await primary.advance(50)
    primary.reachable.add("manager:1")
    await primary.advance(1)
    assert primary.db.suspended

    primary.lease.record_leader_ack(primary.now)
    await primary.advance(1)
    assert not primary.db.suspended


async def test_volume_with_manual_failover_is_neither_suspended_nor_fenced(primary):
    spec = replace(primary.placement.spec, failover_after=FAILOVER_NEVER)
    primary.lease.set_desired([replace(primary.placement, spec=spec)])
    await primary.advance(100)
    assert not primary.db.suspended
    assert primary.lease.time_remaining(primary.db) is None


@pytest.mark.parametrize(("refusal", "is_killed"), [(NodeRemoved, True), (SessionRefused, False)])
async def test_only_the_removal_of_the_node_kills_its_suspended_writers(primary, monkeypatch, refusal, is_killed):
    kill = Mock()
    monkeypatch.setattr(freezer, "kill_suspended", kill)
    monkeypatch.setattr(freezer, "freeze_suspended", Mock())
    await primary.advance(5)

    session = Mock(membership=Mock(node_id="a"), lease=primary.lease)
    ManagerSession._record_refusal(session, "a", refusal("refused"))
    assert kill.called == is_killed


async def test_host_without_a_daemon_is_reachable(monkeypatch):
    monkeypatch.setattr(connect, "HOST_PROBE_TIMEOUT", 600)
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        assert await is_host_reachable(f"127.0.0.1:{closed_port.getsockname()[1]}")
