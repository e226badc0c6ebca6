"""Tests that data loss is recorded and can be reverted, and that a database resumes wherever a healthy node exists."""

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import Node, ServiceMode, Task, VolumeState
from common.model.service import Global
from common.model.shared import EXTERNAL_LABEL, VolumeOptions
from common.model.volume_placement import MOVE_BLOCKED, MOVE_NEEDS_STOP, MOVE_SENDING
from manager.api.task_messages import task_status_message
from manager.api.volumes.volume_losses import RevertVolumeRequest, revert_volume
from manager.api.volumes.volumes import move_volume
from manager.findings.finding import Kind
from manager.loops.volumes.volume_moves import CUTOVER_TIMEOUT, TARGET_POLL_INTERVAL
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.volume_losses import acknowledge_volume_losses
from manager.store.base import PutObject
from tests.harness.findings import list_alerts, list_findings
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, volume_service_spec


def start_database(nodes: int = 3, **labels: str) -> SimulatedVolume:
    cluster = Simulation()
    for number in range(nodes):
        cluster.add_node(f"node{number}")
    cluster.create("db", volume_service_spec(**labels))
    volume = SimulatedVolume(cluster)
    volume.run_round()
    return volume


def fail_over(volume: SimulatedVolume) -> str:
    """Fail the primary until a replica is promoted, and return its ID."""
    primary = volume.placement.primary
    volume.cluster.set_node(primary, state="down")
    volume.cluster.advance(61)
    return primary


def report(volume: SimulatedVolume, node_id: str, state: VolumeState) -> None:
    placement = volume.placement
    volume.cluster.commit(PutObject(replace(placement, states=placement.states | {node_id: state})))
    volume.run_until_idle()


def loss_reports(volume: SimulatedVolume) -> list[str]:
    """Return what `doctor`, notifications and `service ps` report about losses."""
    view = volume.cluster.view
    texts = (
        *(finding.text for finding in list_findings(view, Kind.DATA_LOSS)),
        *(alert.text for alert in list_alerts(view, Kind.DATA_LOSS)),
        *(task_status_message(view, task) for task in view.all(Task) if should_task_run(task)),
    )
    return [text.removeprefix("data loss: ") for text in texts if text]


def other_nodes(volume: SimulatedVolume, *excluded: str) -> list[str]:
    return sorted(node.id for node in volume.cluster.view.all(Node) if node.id not in excluded)


def test_failover_is_reported_until_acknowledged() -> None:
    volume = start_database(copies="1")
    taken_at = volume.placement.states[volume.placement.replicas[0]].taken_at
    old = fail_over(volume)
    text = (
        f"volume data resumed from a replica, as it was at {taken_at:%Y-%m-%d %H:%M:%S} UTC, because node {old} was "
        f"unreachable; later writes are on {old}"
    )
    assert loss_reports(volume) == [f"{text}, which is down"] * 3
    volume.cluster.set_node(old, state="ready")
    report(volume, old, VolumeState(preserved_volumes=["data.before-1", "data.before-2"]))
    volume.cluster.advance(86400)
    assert loss_reports(volume) == [f"{text} in volume data.before-2"] * 3
    volume.cluster.commit(PutObject(acknowledge_volume_losses(volume.placement)))
    assert loss_reports(volume) == []


def test_move_records_a_loss_only_if_it_turns_into_a_failover() -> None:
    volume = start_database(copies="1")
    volume.cluster.commit(*move_volume(volume.cluster.view, "data", volume.placement.replicas[0]))
    for _ in range(4):
        volume.run_round()
    assert (volume.placement.epoch, volume.placement.losses) == (2, [])
    volume.cluster.commit(*move_volume(volume.cluster.view, "data", volume.placement.replicas[0]))
    old = fail_over(volume)
    assert f"node {old} was unreachable, and the volume failed over" in volume.placement.abort_reason
    assert len(volume.placement.losses) == 1


def test_revert_promotes_the_former_primary_after_the_writers_have_stopped() -> None:
    volume = start_database(copies="1")
    cluster, old = volume.cluster, fail_over(volume)
    volume.run_round()
    new = volume.placement.primary
    with pytest.raises(Conflict, match=f"later writes are on {old}, which is down"):
        revert_volume(cluster.view, "data", RevertVolumeRequest())
    cluster.set_node(old, state="ready")
    report(volume, old, VolumeState(preserved_volumes=["data.before-2"]))
    cluster.commit(*revert_volume(cluster.view, "data", RevertVolumeRequest()))
    volume.run_until_idle()
    assert (volume.placement.primary, volume.writers()) == (new, set())
    report(volume, new, VolumeState(epoch=2, handoff_count=volume.placement.close_count))
    assert (volume.placement.primary, volume.placement.revert_to, volume.placement.losses) == (old, "data.before-2", [])
    report(volume, old, VolumeState(epoch=3))
    assert (volume.placement.epoch, volume.placement.revert_to) == (3, "")


def test_revert_is_aborted_if_the_set_aside_volume_is_removed() -> None:
    volume = start_database(copies="1")
    cluster, old = volume.cluster, fail_over(volume)
    volume.run_round()
    cluster.set_node(old, state="ready")
    report(volume, old, VolumeState(preserved_volumes=["data.before-2"]))
    cluster.commit(*revert_volume(cluster.view, "data", RevertVolumeRequest()))
    report(volume, old, VolumeState())
    assert "volume data.before-2 no longer exists" in volume.placement.abort_reason
    assert (volume.placement.epoch, len(volume.placement.losses)) == (2, 1)
    assert volume.writers() == {volume.placement.primary}


@pytest.mark.parametrize("external", [False, True])
def test_failover_replaces_the_agent_that_holds_the_volume_on_the_new_primary(external: bool) -> None:
    volume = start_database(copies="1")
    spec = replace(volume_service_spec("agent"), mode=ServiceMode(global_=Global()))
    container = spec.task_template.container_spec
    assert container is not None
    options = VolumeOptions(labels={EXTERNAL_LABEL: ""} if external else {})
    container = replace(container, mounts=[replace(container.mounts[0], volume_options=options)])
    for node in [*volume.cluster.view.all(Node)]:
        volume.cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=["data"]))))
    volume.cluster.create("agent", replace(spec, task_template=replace(spec.task_template, container_spec=container)))
    volume.run_until_idle()

    def agents() -> dict[str, str]:
        return {task.node_id: task.id for task in volume.cluster.tasks("agent") if should_task_run(task)}

    before, old = agents(), fail_over(volume)
    new = volume.placement.primary
    (bystander,) = other_nodes(volume, old, new)
    assert agents()[new] != before[new]
    assert agents()[bystander] == before[bystander]


@pytest.mark.parametrize("failure", [{"availability": "drain"}, {"availability": "pause"}, {"state": "down"}])
def test_drain_continues_with_another_node_if_its_target_fails(failure: dict[str, str]) -> None:
    volume = start_database()
    source = volume.placement.primary
    volume.cluster.set_node(source, availability="drain")
    volume.run_until_idle()
    (free,) = other_nodes(volume, source, volume.placement.move_target)
    volume.cluster.set_node(volume.placement.move_target, **failure)
    volume.run_until_idle()
    assert (volume.placement.move_target, volume.writers()) == (free, {source})
    for _ in range(4):
        volume.run_round()
    assert volume.writers() == {free}


def test_drain_tries_each_target_once_if_the_final_sync_times_out() -> None:
    volume = start_database(copies="2")
    source, targets = volume.placement.primary, []
    volume.cluster.set_node(source, availability="drain")
    for _ in range(3):
        volume.run_until_idle()
        targets.append(volume.placement.move_target)
        volume.report_state()
        report(volume, targets[-1] or "node9", VolumeState(epoch=1, taken_at=volume.cluster.now))
        volume.cluster.advance(CUTOVER_TIMEOUT.total_seconds() + 1)
    assert (sorted(targets[:2]), targets[2]) == (other_nodes(volume, source), "")


def report_move_phase(volume: SimulatedVolume, phase: str) -> None:
    volume.move_phase = phase
    volume.report_state()
    volume.run_until_idle()


def test_service_never_stops_for_a_final_sync_that_cannot_start() -> None:
    volume = start_database(copies="1")
    source = volume.placement.primary
    volume.cluster.commit(*move_volume(volume.cluster.view, "data", volume.placement.replicas[0]))
    volume.run_until_idle()
    report_move_phase(volume, MOVE_BLOCKED)
    volume.cluster.advance(CUTOVER_TIMEOUT.total_seconds() + 1)
    assert "was aborted" in volume.placement.abort_reason
    assert volume.placement.close_count == 0
    assert volume.writers() == {source}


def test_volume_whose_live_sync_never_completes_is_drained_by_a_long_final_sync() -> None:
    volume = start_database(nodes=2)
    volume.cluster.set_node(volume.placement.primary, availability="drain")
    volume.run_until_idle()
    target = volume.placement.move_target
    report_move_phase(volume, MOVE_NEEDS_STOP)
    assert target not in volume.placement.states

    report_move_phase(volume, MOVE_SENDING)
    volume.cluster.advance(3 * CUTOVER_TIMEOUT.total_seconds())
    assert volume.placement.closed
    volume.run_round()
    volume.run_round()
    assert volume.writers() == {target}


def test_volume_leaves_a_drained_node_as_soon_as_a_node_joins() -> None:
    volume = start_database(nodes=1)
    volume.cluster.set_node("node0", availability="drain")
    volume.run_round()
    assert volume.writers() == set()
    volume.cluster.add_node("node1")
    volume.cluster.advance(TARGET_POLL_INTERVAL.total_seconds())
    for _ in range(4):
        volume.run_round()
    assert volume.writers() == {"node1"}


def test_replica_leaves_the_only_manager_for_another_node() -> None:
    volume = start_database(copies="1")
    (replica,) = volume.placement.replicas
    manager = volume.cluster.view.get(Node, replica)
    assert manager is not None
    volume.cluster.commit(PutObject(replace(manager, spec=replace(manager.spec, role="manager"))))
    for _ in range(2):
        volume.run_round()
    assert volume.placement.replicas == other_nodes(volume, replica, volume.placement.primary)
