"""Provides a simulated stack on nodes of two platforms, for tests of placement verdicts."""

from typing import Any

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Node, PinnedImage, Service, Task, TaskState
from common.model.shared import Platform
from common.model.slot_pin import PATH_MISSING, PATH_NON_EMPTY
from manager.api.cluster.ok_to_stop import ClusterCheckInput, check_services
from manager.scheduling.scheduler.eligibility import Eligibility, Obstacles, TaskGroup, Verdict
from manager.scheduling.scheduler.usage import compute_node_load
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.state.tasks.slots import should_task_run
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

Entry = dict[str, Any]

AMD64 = Platform(os="linux", architecture="amd64")
ARM64 = Platform(os="linux", architecture="arm64")
DEVICE = "/dev/ttyUSB0"
DATA = {"volumes": ["data:/data"]}
SIDECAR = {"network_mode": "service:web"}
ON_AMD64 = {"platform": "linux/amd64"}


def service(deploy: Entry | None = None, **keys: Any) -> Entry:
    common = {"labels": {COMPOSE_MODE_LABEL: "true"}, "restart_policy": {"condition": "any"}}
    return {"image": "app", "deploy": common | (deploy or {}), **keys}


class Servers(Simulation):
    """Runs the stack `shop`, whose images have two platforms. Node a is arm64, and the others are amd64."""

    def __init__(self, nodes: str = "abc") -> None:
        super().__init__()
        self.volumes: Entry = {"data": {}}
        for id in nodes:
            self.add_node(id)
        self.describe("a", platform=ARM64)

    def node(self, id: str) -> Node:
        return self.view.get(Node, id)

    def describe(self, id: str, **fields: object) -> None:
        node = self.node(id)
        self.commit(PutObject(replace(node, description=replace(node.description, **fields))))

    def attach_device(self, holders: str) -> None:
        for id in "abc":
            self.describe(id, host_paths={DEVICE: PATH_NON_EMPTY if id in holders else PATH_MISSING})

    def plan(self, **services: Entry) -> PlannedDeploy:
        images = dict.fromkeys(services, PinnedImage(digest=f"sha256:{'0' * 64}", platforms=[AMD64, ARM64]))
        deployment = Deployment(project={"services": services, "volumes": self.volumes}, images=images)
        return plan_deploy(self.view, prepare_deployment("shop", deployment), Vault(bytes(32)), ids=self.new_id)

    def up(self, **services: Entry) -> None:
        self.commit(*self.plan(**services).changes)
        self.advance(60)

    def named(self, key: str) -> Service:
        (found,) = self.view.find(Service, "name", f"shop_{key}")
        return found

    def live(self, key: str = "web") -> list[Task]:
        return [task for task in self.tasks(self.named(key).id) if should_task_run(task)]

    def nodes_of(self, key: str = "web") -> list[str]:
        return sorted(task.node_id for task in self.live(key))

    def crash(self, key: str = "web") -> None:
        for task in self.live(key):
            self.report(task, TaskState.FAILED)
        self.advance(60)

    def judge(self, key: str, node_id: str, temporary: Obstacles = ()) -> Verdict:
        group = TaskGroup(self.view, self.live(key)[0], self.named(key).spec.task_template)
        return Eligibility(group, temporary).judge(compute_node_load(self.view, self.node(node_id)))

    def advise(self, node_id: str) -> list[str]:
        return [
            f"{each.text}. {each.next}" for each in check_services(ClusterCheckInput(self.view), self.node(node_id))
        ]
