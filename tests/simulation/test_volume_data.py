"""Checks a service with two volumes against a model of the data that its next task must find, in virtual time.

Moves never change the data. After a failover it is the newest available replica, and after a restore it is the backup.
"""

from contextlib import suppress

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from common.errors import Conflict
from common.model import VolumePlacement
from manager.api.backups.backup_targets import promote_restored_volume
from manager.api.volumes.volumes import move_volume
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.volumes import find_volume_placement
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import NodeData, SimulatedVolume, volume_service_spec

pytestmark = pytest.mark.long

NODES = [f"node{number}" for number in range(4)]
VOLUME_NAMES = ["data", "log"]
nodes, names = st.sampled_from(NODES), st.sampled_from(VOLUME_NAMES)


def cluster_of_four() -> Simulation:
    cluster = Simulation()
    for id in NODES:
        cluster.add_node(id)
    return cluster


def cluster_with_two_volumes(**labels: str) -> tuple[Simulation, SimulatedVolume, SimulatedVolume]:
    cluster = cluster_of_four()
    cluster.create("db", volume_service_spec(volume=" ".join(VOLUME_NAMES), **labels))
    data, log = (SimulatedVolume(cluster, name) for name in VOLUME_NAMES)
    run_replication(data, log)
    return cluster, data, log


def run_replication(*volumes: SimulatedVolume, times: int = 1) -> None:
    for volume in volumes * times:
        volume.run_round()


class VolumeDataModel(RuleBasedStateMachine):
    """Models the expected data. `expected_versions` holds each volume's version, and `placements` its placement at the last check."""

    @initialize(copies=st.integers(0, 2))
    def create_cluster(self, copies: int) -> None:
        self.cluster, *volumes = cluster_with_two_volumes(copies=str(copies), after="30s")
        self.volumes = dict(zip(VOLUME_NAMES, volumes, strict=True))
        self.placements = {name: volume.placement for name, volume in self.volumes.items()}
        self.expected_versions = {
            name: volume.data[volume.placement.primary].version for name, volume in self.volumes.items()
        }
        self.backup_versions = dict(self.expected_versions)

    @rule()
    def write(self) -> None:
        for name, volume in self.volumes.items():
            volume.write()
            if volume.writers():
                self.expected_versions[name] = volume.data[volume.placement.primary].version

    @rule(
        some=st.sampled_from([VOLUME_NAMES, VOLUME_NAMES, VOLUME_NAMES[:1], VOLUME_NAMES[1:]]), times=st.integers(1, 3)
    )
    def replicate(self, some: list[str], times: int) -> None:
        for name in some * times:
            self.volumes[name].replicate()
            self.volumes[name].report_state()
            self.check_service_data()

    @rule(name=names, to=nodes)
    def move(self, name: str, to: str) -> None:
        with suppress(Conflict):
            self.cluster.commit(*move_volume(self.cluster.view, name, to))

    @rule(name=names, seconds=st.sampled_from([1, 40]))
    def fail_primary(self, name: str, seconds: int) -> None:
        self.cluster.set_node(self.placements[name].primary, state="down")
        self.cluster.advance(seconds)

    @rule(
        id=nodes, state=st.sampled_from(["down", "ready", "ready"]), availability=st.sampled_from(["active", "drain"])
    )
    def update_node(self, id: str, state: str, availability: str) -> None:
        self.cluster.set_node(id, state=state, availability=availability)

    @rule(seconds=st.sampled_from([0, 40, 400]))
    def change_leader_and_wait(self, seconds: int) -> None:
        self.cluster.queue.start(self.cluster.view)
        self.cluster.advance(seconds)

    @rule(name=names)
    def back_up(self, name: str) -> None:
        self.backup_versions[name] = self.expected_versions[name]

    @rule(name=names, on=nodes)
    def restore(self, name: str, on: str) -> None:
        """Restore a backup on another node to replace a lost primary."""
        volume = self.volumes[name]
        if on != volume.placement.primary:
            with suppress(Conflict):
                self.cluster.commit(*promote_restored_volume(self.cluster.view, name, on))
                volume.data[on] = NodeData(volume.placement.epoch, self.backup_versions[name])
                self.expected_versions[name], self.placements[name] = self.backup_versions[name], volume.placement
                volume.report_state()

    @invariant()
    def check_service_data(self) -> None:
        self.volumes["data"].run_until_idle()
        for name, volume in self.volumes.items():
            self._track_failover(name, self.placements[name], volume)
            self.placements[name] = volume.placement
            for id in volume.writers():
                assert (id, volume.data[id].version) == (volume.placement.primary, self.expected_versions[name])

    def _track_failover(self, name: str, before: VolumePlacement, volume: SimulatedVolume) -> None:
        """Update the expected version after a failover. Only the loss of the primary may lose data."""
        if volume.placement.epoch > before.epoch and not volume.is_ready(before.primary):
            candidates = (
                data
                for id, data in volume.data.items()
                if id == volume.placement.primary or (data.taken_at and volume.is_ready(id))
            )
            self.expected_versions[name] = max((data.epoch, data.version) for data in candidates)[1]

    def teardown(self) -> None:
        """Restore all nodes and assert that the service runs again."""
        if hasattr(self, "cluster"):
            for id in NODES:
                self.cluster.set_node(id, state="ready", availability="active")
            self.check_service_data()
            for _ in range(20):  # an aborted move is retried after 30 minutes
                self.replicate(VOLUME_NAMES, 3)
                if self.volumes["data"].writers():
                    return
                self.cluster.advance(200)
            raise AssertionError("the service is not running")


TestModel = VolumeDataModel.TestCase
TestModel.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)


def test_volumes_of_one_task_move_together() -> None:
    cluster, data, log = cluster_with_two_volumes()
    source = data.placement.primary
    target = max({*NODES} - {source})
    cluster.commit(*move_volume(cluster.view, "data", target))
    run_replication(data, times=3)
    assert data.writers() == {source}, "the task must keep running until both volumes have a replica on the target"
    run_replication(log)
    run_replication(data, times=3)
    assert (data.placement.closed, data.placement.primary) == (True, source), (
        "neither volume may move until both are ready"
    )
    run_replication(log)
    assert data.writers() == log.writers() == {target}


def test_drain_moves_volumes_of_one_task_to_the_same_node() -> None:
    cluster, data, log = cluster_with_two_volumes()
    source = data.placement.primary
    cluster.set_node(source, availability="drain")
    run_replication(data, log, times=4)
    assert data.writers() == {data.placement.primary} == {log.placement.primary} != {source}


def test_volumes_of_one_task_colocate_on_node_of_largest() -> None:
    cluster = cluster_of_four()
    for name in VOLUME_NAMES:
        cluster.create(name, volume_service_spec(name, name))
    data, log = (SimulatedVolume(cluster, name) for name in VOLUME_NAMES)
    log.size = 10**6
    run_replication(data, log)
    log_primary = log.placement.primary
    assert data.placement.primary != log_primary
    cluster.create("both", volume_service_spec("both", "data log"))
    run_replication(data, log, times=4)
    assert [task.node_id for task in cluster.running("both")] == [log_primary]


def test_volumes_of_one_task_share_replica_nodes() -> None:
    cluster = cluster_of_four()
    cluster.create("db", volume_service_spec(copies="1"))
    run_replication(data := SimulatedVolume(cluster))
    cluster.update("db", volume_service_spec(volume="data log", copies="1"))
    run_replication(data, log := SimulatedVolume(cluster, "log"))
    assert data.placement.replicas == log.placement.replicas


def test_volumes_of_different_slots_are_not_colocated() -> None:
    cluster = cluster_of_four()
    cluster.create("db", volume_service_spec(volume="data-{{.Task.Slot}} log-{{.Task.Slot}}", count=2))
    cluster.work()
    placement = find_volume_placement(cluster.view, "log-2")
    assert placement is not None
    assert [member.spec.name for member in colocated_volumes(cluster.view, placement)] == ["data-2", "log-2"]
