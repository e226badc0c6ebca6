"""Simulates services whose volumes have replicas on two other nodes."""

from collections.abc import Sequence

from msgspec.structs import replace

from common.model import Node, ServiceSpec
from common.model.shared import EXTERNAL_LABEL, Mount, VolumeOptions
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, service_with_volumes

REPLICATED = {"copies": "2", "after": "30s"}
NODES = ("a", "b", "c")


def with_mount(spec: ServiceSpec, mount: Mount) -> ServiceSpec:
    container = spec.task_template.container_spec
    container = replace(container, mounts=[*container.mounts, mount])
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


class Site:
    """Runs services on node a, with replicas on b and c. The service `db` mounts the volume `data`."""

    def __init__(self, *specs: ServiceSpec, local_volumes: Sequence[str] = ()) -> None:
        self.cluster = Simulation()
        self.cluster.add_node("a")
        self._report_volumes("a", local_volumes)
        for spec in specs:
            self.cluster.create(spec.name, spec)
        self.cluster.work()
        for id in NODES[1:]:
            self.add_node(id)

        mounts = (mount for spec in specs for mount in spec.task_template.container_spec.mounts)
        names = {mount.source: None for mount in mounts if mount.type == "volume" and not mount.external}
        self.volumes = {name: SimulatedVolume(self.cluster, name) for name in names}
        self.replicate()

    def add_node(self, id: str) -> None:
        self.cluster.add_node(id)
        self._report_volumes(id, ())

    def _report_volumes(self, node_id: str, names: Sequence[str]) -> None:
        node = self.cluster.view.get(Node, node_id)
        self.cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=[*names]))))

    def replicate(self) -> None:
        for volume in self.volumes.values():
            volume.run_round()

    def lose_primary(self, seconds: float) -> None:
        self.cluster.set_node("a", state="down")
        self.cluster.advance(seconds)

    @property
    def primary(self) -> str:
        return self.volumes["data"].placement.primary

    @property
    def is_serving(self) -> bool:
        return bool(self.volumes["data"].writers())

    def explain_wait(self) -> str:
        (task,) = self.cluster.tasks("db")
        return task.node_wait_reason


DB = service_with_volumes({"data": REPLICATED})
DB_WITH_LOGS = service_with_volumes({"data": REPLICATED, "logs": {}})
HOST_PATH = Mount(type="bind", source="/srv/dumps", target="/dumps")
EXTERNAL = Mount(type="volume", source="old", target="/old", volume_options=VolumeOptions(labels={EXTERNAL_LABEL: ""}))
