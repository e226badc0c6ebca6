"""Tests that a drain moves anonymous volumes with their slot, in virtual time."""

import pytest
from msgspec.structs import replace

from common.model import Node, ServiceSpec, VolumePlacement
from common.model.slot_pin import AnonymousVolume
from manager.api.cluster.drain_plan import DrainPlan
from manager.api.cluster.drain_stops import describe_drain_stops
from manager.state.images.standby import describe_move_image_wait
from manager.state.overlay_view import UncommittedChangesView
from manager.state.removal.node_data import describe_data_lost_with_node
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.test_slot_pins import (
    LOOPBACK,
    NODES,
    bind,
    deploy,
    describe_node,
    nodes_of,
    other_node,
    repin,
    service,
)
from tests.simulation.volumes import NodeData, SimulatedVolume, volume_service_spec


class SlotVolume(SimulatedVolume):
    """Simulates a cluster in which slot 1 of db has an anonymous volume."""

    def __init__(self, spec: ServiceSpec, *, has_data: bool = True) -> None:
        super().__init__(Simulation(), "f00d")
        for id in NODES:
            self.cluster.add_node(id)
        deploy(self.cluster, spec)
        (self.source,) = self.task_nodes()
        self.data[self.source] = NodeData(1, 1)
        self._report = AnonymousVolume("db", "db", 1, 1, "/cache", has_data)
        self._report_holders()

    def task_nodes(self) -> set[str]:
        return {task.node_id for task in self.cluster.running("db") if task.slot == 1 and self.is_ready(task.node_id)}

    def _report_holders(self) -> None:
        for id in filter(self.is_ready, NODES):
            has_volume = id in self.data and self.data[id].taken_at is None
            volumes = {self.name: self._report} if has_volume else {}
            describe_node(self.cluster, id, anonymous_volumes=[*volumes.values()], current_anonymous_volumes=volumes)

    def drain(self) -> None:
        self.cluster.set_node(self.source, availability="drain")
        self.run_until_idle()

    def run_rounds(self, *others: SimulatedVolume) -> None:
        for _ in range(6):
            for volume in (self, *others):
                if find_volume_placement(self.cluster.view, volume.name):
                    volume.replicate()
                    volume.report_state()
            self._report_holders()
            self.cluster.change_leader()
            self.cluster.advance(5)


@pytest.mark.parametrize("has_data", [True, False])
def test_task_runs_during_the_copy_and_follows_its_volume(has_data: bool) -> None:
    volume = SlotVolume(service(count=2), has_data=has_data)
    (sibling,) = [task for task in volume.cluster.running("db") if task.slot == 2]
    volume.drain()
    target = volume.placement.move_target
    assert volume.task_nodes() == {volume.source}

    volume.run_rounds()
    assert volume.task_nodes() == volume.data.keys() == {target}
    assert sibling.id in {task.id for task in volume.cluster.running("db")}
    assert not volume.cluster.view.count(VolumePlacement)


@pytest.mark.parametrize("has_data", [True, False])
def test_node_local_port_follows_the_volume(has_data: bool) -> None:
    volume = SlotVolume(service(port=LOOPBACK), has_data=has_data)
    volume.drain()
    volume.run_rounds()
    assert volume.task_nodes() == volume.data.keys() != {volume.source}


def test_drain_warns_only_if_the_volume_cannot_move() -> None:
    volume = SlotVolume(service())
    node = volume.cluster.view.get(Node, volume.source)
    assert not [*describe_drain_stops(volume.cluster.view, node)]

    for id in {*NODES} - {volume.source}:
        volume.cluster.set_node(id, availability="pause")
    (warning,) = describe_drain_stops(volume.cluster.view, node)
    assert warning.startswith("service db would stop")


def test_task_runs_until_the_target_has_pulled_its_image() -> None:
    volume = SlotVolume(service())
    volume.drain()
    target = volume.placement.move_target
    describe_node(volume.cluster, target, standby_pulls=["db"])
    volume.run_rounds()
    volume.cluster.advance(900)
    volume.run_rounds()
    assert volume.task_nodes() == {volume.source}

    describe_node(volume.cluster, target, standby_pulls=[], standby_errors={"db": "connection refused"})
    volume.cluster.advance(900)
    volume.run_rounds()
    assert volume.task_nodes() == {volume.source}
    assert "connection refused" in describe_move_image_wait(volume.cluster.view, volume.placement)

    describe_node(volume.cluster, target, standby_errors={})
    volume.run_rounds()
    assert volume.task_nodes() == {target}


def test_deploy_whose_pull_fails_does_not_end_the_wait_for_the_image() -> None:
    volume = SlotVolume(service())
    volume.drain()
    cluster = volume.cluster
    (original,) = cluster.running("db")
    describe_node(cluster, volume.placement.move_target, standby_errors={"db": "pull access denied"})
    spec = cluster.service("db").spec
    container = replace(spec.task_template.container_spec, image="db:2")
    cluster.update("db", replace(spec, task_template=replace(spec.task_template, container_spec=container)))
    cluster.advance(900)
    volume.run_rounds()
    assert [task.id for task in cluster.running("db")] == [original.id]
    assert "pull access denied" in describe_move_image_wait(cluster.view, volume.placement)


def test_named_and_anonymous_volumes_move_together() -> None:
    volume = SlotVolume(volume_service_spec())
    named = SimulatedVolume(volume.cluster)
    named.run_round()
    volume.drain()
    for _ in range(3):
        named.run_round()
    assert volume.task_nodes() == {volume.source}

    volume.run_rounds(named)
    assert volume.task_nodes() == volume.data.keys() == named.data.keys() != {volume.source}


def test_stopped_service_starts_where_its_volume_has_moved() -> None:
    volume = SlotVolume(service())
    cluster = volume.cluster
    cluster.commit(PutObject(replace(cluster.service("db"), stopped=True)))
    volume.drain()
    volume.run_rounds()
    cluster.set_node(volume.source, availability="active")
    cluster.commit(PutObject(replace(cluster.service("db"), stopped=False)))
    volume.run_rounds()
    assert volume.task_nodes() == volume.data.keys() != {volume.source}


@pytest.mark.parametrize("spec", [service(bind("/srv/db")), service(count=3, max_replicas=1)])
def test_volume_stays_if_its_task_cannot_follow(spec: ServiceSpec) -> None:
    volume = SlotVolume(spec)
    volume.drain()
    volume.run_rounds()
    assert not volume.task_nodes()

    volume.cluster.set_node(volume.source, availability="active")
    volume.run_rounds()
    assert volume.task_nodes() == volume.data.keys() == {volume.source}
    assert not volume.cluster.view.count(VolumePlacement)


@pytest.mark.parametrize("has_data", [True, False])
def test_task_waits_for_an_immovable_volume_only_if_it_has_data(has_data: bool) -> None:
    volume = SlotVolume(service(), has_data=has_data)
    volume.drain()
    volume.cluster.set_node(volume.source, state="down")
    volume.cluster.advance(600)
    assert len(volume.task_nodes()) == (0 if has_data else 1)


def test_repin_cancels_the_move_and_leaves_the_volume() -> None:
    volume = SlotVolume(service())
    volume.drain()
    chosen = other_node(volume.source, volume.placement.move_target)
    repin(volume.cluster, "db", chosen)
    volume.run_rounds()
    assert nodes_of(volume.cluster) == {chosen}
    assert volume.data.keys() == {volume.source}


def test_placement_is_deleted_with_its_service() -> None:
    volume = SlotVolume(service())
    volume.drain()
    volume.cluster.remove("db")
    volume.run_rounds()
    assert not volume.cluster.view.count(VolumePlacement)


def plan_drain(volume: SlotVolume, node_ids: list[str]) -> tuple[list[str], list[str]]:
    """Return the volumes that would move, and the warnings about what would stay on the source."""
    view = volume.cluster.view
    plan = DrainPlan(view, [view.get(Node, id) for id in node_ids])
    return sorted(plan.moved_volumes), describe_data_lost_with_node(plan.view, view.get(Node, volume.source))


def test_drain_plan_lists_volumes_until_they_have_moved() -> None:
    volume = SlotVolume(volume_service_spec())
    named = SimulatedVolume(volume.cluster)
    named.run_round()
    expected = (sorted([volume.name, named.name]), [])
    assert plan_drain(volume, [volume.source]) == expected

    volume.drain()
    assert plan_drain(volume, [volume.source]) == expected

    volume.run_rounds(named)
    assert plan_drain(volume, [volume.source]) == ([], [])


def test_drain_plan_reports_volumes_without_a_receiver() -> None:
    volume = SlotVolume(volume_service_spec())
    moved, (named, anonymous) = plan_drain(volume, [*NODES])
    assert not moved
    assert "exists only on node" in named
    assert "anonymous volume /cache" in anonymous


def test_drain_plan_reports_a_host_path() -> None:
    volume = SlotVolume(service(bind("/srv/db")))
    moved, (warning,) = plan_drain(volume, [volume.source])
    assert not moved
    assert "host path /srv/db" in warning


def test_drain_plan_does_not_move_an_unverified_volume() -> None:
    volume = SlotVolume(volume_service_spec())
    named = SimulatedVolume(volume.cluster)
    named.run_round()
    view = UncommittedChangesView(volume.cluster.view)
    view.put(replace(find_volume_placement(view, named.name), unverified=True))
    assert named.name not in DrainPlan(view, [view.get(Node, volume.source)]).moved_volumes
