"""Simulates the worker side of replicated volumes, tracking data versions and status reports but no real data."""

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
from manager.state.volumes import task_mounts_volume
from manager.store.base import Put
from tests.simulation.cluster import Simulation

replace = msgspec.structs.replace


class NodeData(msgspec.Struct, frozen=True):
    """Describes one node's data. `version` counts writes, and `taken_at` is the snapshot time, set only on replicas."""

    number: int
    version: int
    taken: datetime | None = None


def volume_service_spec(name: str = "db", volume: str = "data", count: int = 1, **labels: str) -> ServiceSpec:
    """Build a service spec with volume labels such as copies="2". `volume` is a space-separated list of names."""
    options = VolumeOptions(labels={f"shoal.{key}": value for key, value in labels.items()})
    mounts = [Mount(type="volume", source=one, target=f"/{one}", volume_options=options) for one in volume.split()]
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
        self._version = 0
        self._handed = 0

    @property
    def home(self) -> VolumePlacement:
        (home,) = self.cluster.view.find(VolumePlacement, "name", self.name)
        return home

    def writers(self) -> set[str]:
        """Return the nodes on which a running task mounts the volume."""
        view = self.cluster.view
        tasks = (task for task in view.all(Task) if task.status.state == "running" and self.is_ready(task.node_id))
        return {task.node_id for task in tasks if task_mounts_volume(view, task, self.name)}

    def write(self) -> None:
        """Let each running task write, asserting that it runs on the primary."""
        home = self.home
        for id in self.writers():
            assert id == home.primary, f"a task writes on {id}, but the primary is {home.primary}"
            assert not home.closed
            known = self.data.get(id, NodeData(0, 0))
            assert known.number <= home.epoch
            self._version += 1
            self.data[id] = NodeData(home.epoch, self._version)

    def copy(self) -> None:
        """Apply the placement on each node: promote the new primary, drop unneeded data and update the replicas."""
        home = self.home
        for id, data in [*self.data.items()]:
            if self.is_ready(id) and id != home.primary and (id not in home.replicas or data.taken is None):
                del self.data[id]  # a real node may set it aside instead
        source = self.data.get(home.primary)
        if source is None or not self.is_ready(home.primary):
            return
        source = self.data[home.primary] = NodeData(home.epoch, source.version)
        for id in home.replicas:
            if self.is_ready(id):
                self.data[id] = NodeData(source.number, source.version, self.cluster.now)
        if home.closed and self.is_ready(home.move_target) and home.primary not in self.writers():
            self._handed = home.close_count

    def tell(self) -> None:
        home = self.home
        states = {id: state for id, state in home.states.items() if not self.is_ready(id)}
        for id in filter(self.is_ready, self.data):
            data = self.data[id]
            states[id] = VolumeState(
                epoch=data.number, taken_at=data.taken or EPOCH, size=self.size, handoff_count=self._handed
            )
        if states != home.states:
            self.cluster.commit(Put(replace(home, states=states)))
        for node in [*self.cluster.view.all(Node)]:
            data = self.data.get(node.id)
            others = {*(node.description.volumes or ())} - {self.name}
            names = sorted(others | {self.name} if data and data.taken is None else others)
            if self.is_ready(node.id) and names != node.description.volumes:
                self.cluster.commit(Put(replace(node, description=replace(node.description, volumes=names))))
        self.cluster.settle()

    def work(self) -> None:
        """Run one round of writing, replicating and reporting."""
        self.rest()
        self.write()
        self.copy()
        self.tell()
        self.rest()

    def rest(self) -> None:
        """Run until the managers and workers are idle."""
        self.cluster.settle()
        self.cluster.work()

    def is_ready(self, id: str) -> bool:
        node = self.cluster.view.get(Node, id)
        return node is not None and node.status.state == "ready"
