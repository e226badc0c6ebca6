"""Simulates the worker side of replicated volumes, tracking data versions and status reports but no real data."""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from common.model import (
    EPOCH,
    ContainerSpec,
    Node,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    VolumePlacement,
    VolumeState,
)
from common.model.service import Replicated
from common.model.shared import Mount, VolumeOptions
from common.model.volume_placement import MOVE_READY, ReplicaLag, VolumeMoveReport
from manager.state.tasks.slots import is_waiting_for_node
from manager.state.volumes.volumes import task_mounts_volume
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

replace = msgspec.structs.replace


class NodeData(msgspec.Struct, frozen=True):
    """Describes one node's data. `version` counts writes, and `taken_at` is the snapshot time, set only on replicas."""

    epoch: int
    version: int
    taken_at: datetime | None = None


def volume_service_spec(name: str = "db", volume: str = "data", count: int = 1, **labels: str) -> ServiceSpec:
    """Build a service spec with volume labels such as copies="2". `volume` is a space-separated list of names."""
    return service_with_volumes(dict.fromkeys(volume.split(), labels), name, count)


def service_with_volumes(volumes: Mapping[str, Mapping[str, str]], name: str = "db", count: int = 1) -> ServiceSpec:
    """Build a service spec from the labels of each volume, by volume name."""
    mounts = []
    for source, labels in volumes.items():
        options = VolumeOptions(labels={f"shoal.{key}": value for key, value in labels.items()})
        mounts.append(Mount(type="volume", source=source, target=f"/{source}", volume_options=options))
    template = TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=mounts))
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return ServiceSpec(name=name, labels={"shoal.as-project": ""}, task_template=template, mode=mode)


class SimulatedVolume:
    """Simulates one volume on all nodes. A node that is not ready neither acts nor reports its state."""

    def __init__(self, cluster: Simulation, name: str = "data") -> None:
        self.cluster = cluster
        self.name = name
        self.data: dict[str, NodeData] = {}
        self.size = 0
        self.move_phase = MOVE_READY  # what the primary reports during a move
        self.unreachable: set[str] = set()  # the nodes that the primary cannot sync
        self._version = 0
        self._handoff_count = 0

    @property
    def placement(self) -> VolumePlacement:
        (placement,) = self.cluster.view.find(VolumePlacement, "name", self.name)
        return placement

    def writers(self) -> set[str]:
        """Return the nodes on which a running task mounts the volume."""
        view = self.cluster.view
        tasks = (task for task in view.all(Task) if task.status.state == "running" and self.is_ready(task.node_id))
        return {task.node_id for task in tasks if task_mounts_volume(view, task, self.name)}

    def write(self) -> None:
        """Let each running task write, asserting that it runs on the primary."""
        placement = self.placement
        for id in self.writers():
            assert id == placement.primary, f"a task writes on {id}, but the primary is {placement.primary}"
            assert not placement.closed
            previous = self.data.get(id, NodeData(0, 0))
            assert previous.epoch <= placement.epoch
            self._version += 1
            self.data[id] = NodeData(placement.epoch, self._version)

    def replicate(self) -> None:
        """Apply the placement on each node: promote the new primary, drop unneeded data and update the replicas."""
        placement = self.placement
        for id, data in [*self.data.items()]:
            if (
                self.is_ready(id)
                and id != placement.primary
                and (id not in placement.replicas or data.taken_at is None)
            ):
                del self.data[id]  # a real node may set it aside instead
        source = self.data.get(placement.primary)
        if source is None or not self.is_ready(placement.primary):
            return
        source = self.data[placement.primary] = NodeData(placement.epoch, source.version)
        for id in placement.replicas:
            if self.is_ready(id) and id not in self.unreachable:
                self.data[id] = NodeData(source.epoch, source.version, self.cluster.now)
        if placement.closed and self.is_ready(placement.move_target) and placement.primary not in self.writers():
            self._handoff_count = placement.close_count

    def report_state(self) -> None:
        placement = self.placement
        states = {id: state for id, state in placement.states.items() if not self.is_ready(id)}
        for id in filter(self.is_ready, self.data):
            data = self.data[id]
            states[id] = VolumeState(
                epoch=data.epoch, taken_at=data.taken_at or EPOCH, size=self.size, handoff_count=self._handoff_count
            )
            if id == placement.primary:
                lag = ReplicaLag(at=self.cluster.now, is_failing=True, is_unreachable=True)
                failing = self.unreachable.intersection(placement.replicas)
                states[id] = replace(states[id], replica_lags=dict.fromkeys(failing, lag))
            if id == placement.primary and placement.timeout_change:
                states[id] = replace(states[id], accepted_timeout_change=placement.timeout_change.at)
            if id == placement.primary and placement.move_target:
                states[id] = replace(states[id], move=VolumeMoveReport.for_placement(placement, self.move_phase))
        if states != placement.states:
            self.cluster.commit(PutObject(replace(placement, states=states)))
        for node in [*self.cluster.view.all(Node)]:
            data = self.data.get(node.id)
            others = {*(node.description.volumes or ())} - {self.name}
            names = sorted(others | {self.name} if data and data.taken_at is None else others)
            if self.is_ready(node.id) and names != node.description.volumes:
                self.cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=names))))
        self.cluster.settle()

    def run_round(self) -> None:
        """Run one round of writing, replicating and reporting."""
        self.run_until_idle()
        self.write()
        self.replicate()
        self.report_state()
        self.run_until_idle()

    def run_until_idle(self) -> None:
        """Run until the managers and workers are idle."""
        self.cluster.settle()
        self.cluster.work()

    def is_ready(self, id: str) -> bool:
        node = self.cluster.view.get(Node, id)
        return node is not None and node.status.state == "ready"


def pending_task_error(volumes: SimulatedVolume) -> str:
    (task,) = [task for task in volumes.cluster.tasks("db") if not task.node_id or is_waiting_for_node(task)]
    return task.node_wait_reason or task.status.err
