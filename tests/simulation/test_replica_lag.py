"""Tests what the managers do about a replica that its primary cannot sync: they bound a failover's loss, and replace the replica."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import EPOCH, Node, VolumeState
from common.model.volume_placement import ReplicaLag
from common.protocol.checkup import ERROR
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.dispatcher.volume_states import volume_placement_changes
from manager.findings.finding import Kind
from manager.findings.volumes import volume_findings
from manager.state.volumes.replica_lag import UNREACHABLE_RETRY_DELAY, count_healthy_replicas, reported_lag
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, pending_task_error, volume_service_spec
from worker.storage.replication.lag import ReplicaLagTracker


def deploy(node_count: int, **labels: str) -> SimulatedVolume:
    cluster = Simulation()
    for number in range(node_count):
        cluster.add_node(f"node{number}")
    cluster.create("db", volume_service_spec(**{"copies": "1", **labels}))
    volume = SimulatedVolume(cluster)
    volume.run_round()
    return volume


def run(volume: SimulatedVolume, seconds: int, step: int = 10) -> None:
    for _ in range(seconds // step):
        volume.cluster.advance(step)
        volume.run_round()


def fail_syncs(volume: SimulatedVolume, seconds: int) -> tuple[str, str]:
    """Cut the primary off from its first replica. Return the IDs of both."""
    placement = volume.placement
    volume.unreachable.add(placement.replicas[0])
    run(volume, seconds)
    return placement.primary, placement.replicas[0]


def report(volume: SimulatedVolume, node_id: str, state: VolumeState) -> None:
    placement = volume.placement
    volume.cluster.commit(PutObject(replace(placement, states={**placement.states, node_id: state})))
    volume.cluster.settle()


def primary_after(volume: SimulatedVolume, seconds: int) -> str:
    volume.cluster.advance(seconds)
    return volume.placement.primary


# -- failover


@pytest.mark.parametrize("returns", [True, False])
def test_failover_waits_five_timeouts_if_syncs_were_failing(returns: bool) -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, 90)
    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 290) == primary
    assert "will fail over to a replica after 300s, because its syncs were failing" in pending_task_error(volume)

    if returns:
        volume.cluster.set_node(primary, state="ready")
    assert primary_after(volume, 20) == (primary if returns else replica)


def test_outdated_replica_waits_for_a_user_and_raises_an_error() -> None:
    volume = deploy(2)
    cluster = volume.cluster
    primary, replica = fail_syncs(volume, 240)
    cluster.set_node(primary, state="down")
    assert primary_after(volume, 1000) == primary

    command = f"`shoal volume choose data {replica}`"
    [finding] = [each for each in volume_findings(cluster.view, volume.placement) if each.level == ERROR]
    assert finding.kind is Kind.OUTDATED_REPLICA
    assert f"on node {replica} lacks about 4 minutes of writes" in finding.text
    assert command in finding.remedy
    assert command in pending_task_error(volume)

    cluster.commit(*choose_volume(cluster.view, "data", ChooseVolumeRequest(node=replica)))
    volume.run_until_idle()
    assert volume.writers() == {replica}
    assert volume.placement.failover_wait is None


def test_declared_interval_raises_the_bound() -> None:
    volume = deploy(2, every="10m")
    primary, replica = fail_syncs(volume, 240)
    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 310) == replica


def test_old_snapshot_without_a_report_fails_over_on_time() -> None:
    volume = deploy(2)
    before = volume.placement
    volume.cluster.advance(3600)
    volume.cluster.set_node(before.primary, state="down")
    assert [primary_after(volume, 61)] == before.replicas


def boot_primary(volume: SimulatedVolume, *, downtime: int, uptime: int, clock_error: int = 0) -> None:
    """Report the lags of a primary that was off for a while, and has completed no sync since.

    Its clock is `clock_error` seconds ahead when its daemon starts, and is corrected right afterward.
    """
    cluster = volume.cluster
    cluster.advance(downtime)
    tracker = ReplicaLagTracker()
    tracker.set_placement(volume.placement, 0, cluster.now + timedelta(seconds=clock_error))
    for now in range(0, uptime + 1, 10):
        tracker.update(volume.placement, now, cluster.now, unreachable=(), failed=())
        state = VolumeState(epoch=volume.placement.epoch, replica_lags=tracker.report)
        cluster.commit(*volume_placement_changes(cluster.view, {(volume.placement.primary, volume.name): state}))
        cluster.advance(10)


@pytest.mark.parametrize(
    ("failing", "uptimes", "fails_over"),
    [(0, [20], True), (0, [20, 20], True), (0, [240], False), (0, [120, 120], False), (240, [0], False)],
)
def test_downtime_of_the_primary_does_not_count_as_lost_writes(
    failing: int, uptimes: list[int], fails_over: bool
) -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, failing)
    for uptime in uptimes:
        boot_primary(volume, downtime=3600, uptime=uptime)
    assert reported_lag(volume.placement, replica) < timedelta(minutes=5)

    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 310) == (replica if fails_over else primary)


@pytest.mark.parametrize(("failing", "uptime", "fails_over"), [(0, 20, True), (0, 600, False), (240, 20, False)])
def test_clock_that_is_set_back_after_a_boot_hides_no_lag(failing: int, uptime: int, fails_over: bool) -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, failing)
    boot_primary(volume, downtime=3600, uptime=uptime, clock_error=7200)

    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 310) == (replica if fails_over else primary)


def test_uptime_of_a_promoted_node_does_not_limit_the_lag() -> None:
    volume = deploy(2)
    before = volume.placement
    report(volume, before.primary, before.states[before.replicas[0]])  # its state as a replica
    boot_primary(volume, downtime=3600, uptime=20)
    assert reported_lag(volume.placement, before.replicas[0]) >= timedelta(hours=1)


def test_volume_without_writes_needs_no_user() -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, 240)
    report(volume, primary, VolumeState(epoch=1, replica_lags={replica: ReplicaLag(at=EPOCH, is_failing=True)}))
    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 310) == replica


def test_replica_that_has_caught_up_since_the_last_report_fails_over_on_time() -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, 90)
    volume.cluster.set_node(primary, state="down")
    volume.cluster.advance(10)
    report(volume, replica, VolumeState(epoch=1, taken_at=volume.cluster.now))
    assert primary_after(volume, 51) == replica


def test_other_replica_that_is_in_sync_fails_over_on_time() -> None:
    volume = deploy(3, copies="2")
    primary, outdated = fail_syncs(volume, 240)
    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 61) not in (primary, outdated)


def test_removal_of_the_primary_ends_the_wait() -> None:
    volume = deploy(2)
    cluster = volume.cluster
    primary, replica = fail_syncs(volume, 240)
    cluster.set_node(primary, state="down")
    assert primary_after(volume, 70) == primary

    cluster.commit(DeleteObject(cluster.view.get(Node, primary)))
    assert primary_after(volume, 61) == replica


def test_primary_that_returns_without_its_data_ends_the_wait() -> None:
    volume = deploy(2)
    primary, replica = fail_syncs(volume, 240)
    volume.cluster.set_node(primary, state="down")
    assert primary_after(volume, 70) == primary

    volume.cluster.set_node(primary, state="ready")
    report(volume, primary, VolumeState())
    assert volume.placement.primary == replica


# -- replacement


def test_failing_replica_is_not_healthy_and_stays_without_another_node() -> None:
    volume = deploy(2)
    _, replica = fail_syncs(volume, 60)
    [finding] = volume_findings(volume.cluster.view, volume.placement)
    assert finding.text == "volume data has none of 1 replicas in sync"
    assert (volume.placement.replicas, count_healthy_replicas(volume.placement)) == ([replica], 0)

    volume.unreachable.clear()
    run(volume, 10)
    assert not [*volume_findings(volume.cluster.view, volume.placement)]
    assert not volume.placement.unreachable_replicas


def start_replacement(volume: SimulatedVolume) -> tuple[str, str]:
    """Return the IDs of the unreachable replica, and of the new one that is still empty."""
    _, old = fail_syncs(volume, 10)
    volume.cluster.advance(21)
    [new] = {*volume.placement.replicas} - {old}
    return old, new


def test_unreachable_replica_is_dropped_once_another_is_filled() -> None:
    volume = deploy(3)
    old, new = start_replacement(volume)
    volume.cluster.advance(600)
    assert {*volume.placement.replicas} == {old, new}

    volume.run_round()
    assert volume.placement.replicas == [new]
    assert not [*volume_findings(volume.cluster.view, volume.placement)]


@pytest.mark.parametrize("event", ["the old node dies", "the primary's daemon restarts"])
def test_replacement_continues_until_the_old_replica_syncs(event: str) -> None:
    volume = deploy(3)
    old, new = start_replacement(volume)
    if event == "the old node dies":
        volume.cluster.set_node(old, state="down")
    else:
        report(
            volume,
            volume.placement.primary,
            VolumeState(epoch=1, replica_lags={old: ReplicaLag(at=volume.cluster.now)}),
        )
    volume.cluster.advance(60)
    assert {*volume.placement.replicas} == {old, new}


def test_rebooted_replica_stays() -> None:
    volume = deploy(3)
    [replica] = volume.placement.replicas
    volume.cluster.set_node(replica, state="down")
    fail_syncs(volume, 120)
    volume.cluster.set_node(replica, state="ready")
    run(volume, 10)
    volume.unreachable.clear()
    volume.run_round()
    run(volume, 60)
    assert volume.placement.replicas == [replica]


def test_primary_that_reaches_no_node_keeps_its_replica_and_settles() -> None:
    volume = deploy(4)
    [replica] = volume.placement.replicas
    volume.unreachable = {node.id for node in volume.cluster.view.all(Node)}
    run(volume, 120)
    for _ in range(10):
        run(volume, 30)
        assert volume.placement.replicas == [replica]


def test_replica_on_the_only_manager_stays_until_the_worker_syncs_again() -> None:
    volume = deploy(3)
    cluster = volume.cluster
    placement = volume.placement
    [manager] = [node for node in cluster.view.all(Node) if node.id not in (placement.primary, *placement.replicas)]
    cluster.commit(PutObject(replace(manager, spec=replace(manager.spec, role="manager"))))
    _, worker = fail_syncs(volume, 60)

    seen = []
    for _ in range(40):
        run(volume, 60, step=60)
        seen.append(volume.placement.replicas)
    assert all(manager.id in replicas for replicas in seen)
    assert 1 <= sum(worker in replicas for replicas in seen) <= 2

    volume.unreachable.clear()
    run(volume, UNREACHABLE_RETRY_DELAY.seconds, step=600)
    assert volume.placement.replicas == [worker]
