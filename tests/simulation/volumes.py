"""What nodes do with volumes that have homes, without a byte of data: who has which version, and what he tells the managers."""

from datetime import datetime

import msgspec

from common.model import EPOCH, ContainerSpec, Node, ServiceMode, ServiceSpec, Task, TaskSpec, VolumeHome, VolumeState
from common.model.service import Replicated
from common.model.shared import Mount, VolumeOptions
from manager.state.homes import task_mounts_volume
from manager.store.base import Put
from tests.simulation.cluster import Simulation

replace = msgspec.structs.replace


class NodeData(msgspec.Struct, frozen=True):
    """`version` counts what was written, `number` is that of the home by which it was. `taken`: of a copy, when it was made."""

    number: int
    version: int
    taken: datetime | None = None


def volume_service_spec(name: str = "db", volume: str = "data", count: int = 1, **labels: str) -> ServiceSpec:
    """With labels such as copies="2". `volume`: one name, or several with spaces between."""
    options = VolumeOptions(labels={f"shoal.{key}": value for key, value in labels.items()})
    mounts = [Mount(type="volume", source=one, target=f"/{one}", volume_options=options) for one in volume.split()]
    template = TaskSpec(container_spec=ContainerSpec(image="db:1", mounts=mounts))
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return ServiceSpec(name=name, labels={"shoal.as-project": ""}, task_template=template, mode=mode)


class SimulatedVolume:
    """The nodes' folders of one volume. Nodes that are not ready do nothing, and nobody hears what they have."""

    def __init__(self, cluster: Simulation, name: str = "data") -> None:
        self.cluster = cluster
        self.name = name
        self.data: dict[str, NodeData] = {}
        self.size = 0
        self._version = 0
        self._handed = 0

    @property
    def home(self) -> VolumeHome:
        (home,) = self.cluster.view.find(VolumeHome, "name", self.name)
        return home

    def writers(self) -> set[str]:
        """Nodes where a task runs with the volume."""
        view = self.cluster.view
        tasks = (task for task in view.all(Task) if task.status.state == "running" and self.is_ready(task.node_id))
        return {task.node_id for task in tasks if task_mounts_volume(view, task, self.name)}

    def write(self) -> None:
        """Whoever may does."""
        home = self.home
        for id in self.writers():
            assert id == home.node_id, f"a task writes on {id}, and the home is {home.node_id}"
            assert not home.closed
            known = self.data.get(id, NodeData(0, 0))
            assert known.number <= home.number
            self._version += 1
            self.data[id] = NodeData(home.number, self._version)

    def copy(self) -> None:
        """Each node does what the home says: takes over, drops what it need not have, gets a copy."""
        home = self.home
        for id, data in [*self.data.items()]:
            if self.is_ready(id) and id != home.node_id and (id not in home.copies or data.taken is None):
                del self.data[id]  # or it is set aside
        source = self.data.get(home.node_id)
        if source is None or not self.is_ready(home.node_id):
            return
        source = self.data[home.node_id] = NodeData(home.number, source.version)
        for id in home.copies:
            if self.is_ready(id):
                self.data[id] = NodeData(source.number, source.version, self.cluster.now)
        if home.closed and self.is_ready(home.moving) and home.node_id not in self.writers():
            self._handed = home.closing

    def tell(self) -> None:
        home = self.home
        states = {id: state for id, state in home.states.items() if not self.is_ready(id)}
        for id in filter(self.is_ready, self.data):
            data = self.data[id]
            states[id] = VolumeState(number=data.number, taken=data.taken or EPOCH, size=self.size, handed=self._handed)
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
        """Once everything."""
        self.rest()
        self.write()
        self.copy()
        self.tell()
        self.rest()

    def rest(self) -> None:
        """Until managers and workers have nothing to do."""
        self.cluster.settle()
        self.cluster.work()

    def is_ready(self, id: str) -> bool:
        node = self.cluster.view.get(Node, id)
        return node is not None and node.status.state == "ready"
