"""Checks a service with two volumes against a model of the data that its next task must find, in virtual time.

Moves never change the data. After a failover it is the newest available replica, and after a restore it is the backup.
"""

from contextlib import suppress

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from common.errors import Conflict
from common.model import VolumePlacement
from manager.api.backup_targets import promote_restored_volume
from manager.api.volumes import move_volume
from manager.state.volumes import colocated_volumes, find_placement
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import NodeData, SimulatedVolume, volume_service_spec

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
    for one in volumes * times:
        one.work()


class VolumeDataModel(RuleBasedStateMachine):
    """Models the expected data. `expected_versions` holds each volume's version, and `placements` its placement at the last check."""

    @initialize(copies=st.integers(0, 2))
    def begin(self, copies: int) -> None:
        self.cluster, *both = cluster_with_two_volumes(copies=str(copies), failover_after="30s")
        self.volumes = dict(zip(VOLUME_NAMES, both, strict=True))
        self.homes = {name: one.home for name, one in self.volumes.items()}
        self.wanted = {name: one.data[one.home.primary].version for name, one in self.volumes.items()}
        self.saved = dict(self.wanted)

    @rule()
    def write(self) -> None:
        for name, one in self.volumes.items():
            one.write()
            if one.writers():
                self.wanted[name] = one.data[one.home.primary].version

    @rule(
        some=st.sampled_from([VOLUME_NAMES, VOLUME_NAMES, VOLUME_NAMES[:1], VOLUME_NAMES[1:]]), times=st.integers(1, 3)
    )
    def copy(self, some: list[str], times: int) -> None:
        for name in some * times:
            self.volumes[name].copy()
            self.volumes[name].tell()
            self.the_service_has_its_data()

    @rule(name=names, to=nodes)
    def move(self, name: str, to: str) -> None:
        with suppress(Conflict):
            self.cluster.commit(*move_volume(self.cluster.view, name, to))

    @rule(name=names, seconds=st.sampled_from([1, 40]))
    def lose_the_home(self, name: str, seconds: int) -> None:
        self.cluster.set_node(self.homes[name].primary, state="down")
        self.cluster.advance(seconds)

    @rule(
        id=nodes, state=st.sampled_from(["down", "ready", "ready"]), availability=st.sampled_from(["active", "drain"])
    )
    def change_a_node(self, id: str, state: str, availability: str) -> None:
        self.cluster.set_node(id, state=state, availability=availability)

    @rule(seconds=st.sampled_from([0, 40, 400]))
    def wait_with_a_new_leader(self, seconds: int) -> None:
        self.cluster.queue.start(self.cluster.view)
        self.cluster.advance(seconds)

    @rule(name=names)
    def back_up(self, name: str) -> None:
        self.saved[name] = self.wanted[name]

    @rule(name=names, on=nodes)
    def restore(self, name: str, on: str) -> None:
        """Restore a backup on another node to replace a lost primary."""
        one = self.volumes[name]
        if on != one.home.primary:
            with suppress(Conflict):
                self.cluster.commit(*promote_restored_volume(self.cluster.view, name, on))
                one.data[on] = NodeData(one.home.epoch, self.saved[name])
                self.wanted[name], self.homes[name] = self.saved[name], one.home
                one.tell()

    @invariant()
    def the_service_has_its_data(self) -> None:
        self.volumes["data"].rest()
        for name, one in self.volumes.items():
            self._follow(name, self.homes[name], one)
            self.homes[name] = one.home
            for id in one.writers():
                assert (id, one.data[id].version) == (one.home.primary, self.wanted[name])

    def _follow(self, name: str, before: VolumePlacement, one: SimulatedVolume) -> None:
        """Update the expected version after a failover. Only the loss of the primary may lose data."""
        if one.home.epoch > before.epoch and not one.is_ready(before.primary):
            there = (
                data for id, data in one.data.items() if id == one.home.primary or (data.taken and one.is_ready(id))
            )
            self.wanted[name] = max((data.number, data.version) for data in there)[1]

    def teardown(self) -> None:
        """Restore all nodes and assert that the service runs again."""
        if hasattr(self, "cluster"):
            for id in NODES:
                self.cluster.set_node(id, state="ready", availability="active")
            self.the_service_has_its_data()
            for _ in range(20):  # an aborted move is retried after 30 minutes
                self.copy(VOLUME_NAMES, 3)
                if self.volumes["data"].writers():
                    return
                self.cluster.advance(200)
            raise AssertionError("the service is not running")


TestModel = VolumeDataModel.TestCase
TestModel.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)


def test_volumes_of_one_task_move_together() -> None:
    cluster, data, log = cluster_with_two_volumes()
    first = data.home.primary
    to = max({*NODES} - {first})
    cluster.commit(*move_volume(cluster.view, "data", to))
    run_replication(data, times=3)
    assert data.writers() == {first}, "the task must keep running until both volumes have a replica on the target"
    run_replication(log)
    run_replication(data, times=3)
    assert (data.home.closed, data.home.primary) == (True, first), "neither volume may move until both are ready"
    run_replication(log)
    assert data.writers() == log.writers() == {to}


def test_drain_moves_volumes_of_one_task_to_the_same_node() -> None:
    cluster, data, log = cluster_with_two_volumes()
    first = data.home.primary
    cluster.set_node(first, availability="drain")
    run_replication(data, log, times=4)
    assert data.writers() == {data.home.primary} == {log.home.primary} != {first}


def test_volumes_of_one_task_colocate_on_node_of_largest() -> None:
    cluster = cluster_of_four()
    for name in VOLUME_NAMES:
        cluster.create(name, volume_service_spec(name, name))
    data, log = (SimulatedVolume(cluster, name) for name in VOLUME_NAMES)
    log.size = 10**6
    run_replication(data, log)
    there = log.home.primary
    assert data.home.primary != there
    cluster.create("both", volume_service_spec("both", "data log"))
    run_replication(data, log, times=4)
    assert [task.node_id for task in cluster.running("both")] == [there]


def test_volumes_of_one_task_share_replica_nodes() -> None:
    cluster = cluster_of_four()
    cluster.create("db", volume_service_spec(copies="1"))
    run_replication(data := SimulatedVolume(cluster))
    cluster.update("db", volume_service_spec(volume="data log", copies="1"))
    run_replication(data, log := SimulatedVolume(cluster, "log"))
    assert data.home.replicas == log.home.replicas


def test_volumes_of_different_slots_are_not_colocated() -> None:
    cluster = cluster_of_four()
    cluster.create("db", volume_service_spec(volume="data-{{.Task.Slot}} log-{{.Task.Slot}}", count=2))
    cluster.work()
    home = find_placement(cluster.view, "log-2")
    assert home is not None
    assert [one.spec.name for one in colocated_volumes(cluster.view, home)] == ["data-2", "log-2"]
