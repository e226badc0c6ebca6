"""Deploys sidecar groups to a simulated cluster."""

from typing import Any

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Service, Task
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.deploys.side_effects import with_side_effects
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.plans.translate import prepare_deployment
from manager.state.services.health import assess_health
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from tests.simulation.cluster import Simulation

NODES = ("a", "b", "c")
Entry = dict[str, Any]


def service(image: str = "good", *, node: str = "", deploy: Entry | None = None, **keys: Any) -> Entry:
    common: Entry = {"labels": {COMPOSE_MODE_LABEL: "true"}, "restart_policy": {"condition": "any"}}
    if node:
        common["placement"] = {"constraints": [f"node.hostname{node}"]}
    return {"image": image, "deploy": common | (deploy or {}), **keys}


def sharer(image: str = "good", *, owner: str = "vpn", key: str = "network_mode", **keys: Any) -> Entry:
    return service(image, **{key: f"service:{owner}", "depends_on": [owner], **keys})


class Servers(Simulation):
    """Runs the stack `shop` on three nodes. The image "broken" crashes."""

    def __init__(self) -> None:
        super().__init__()
        self.fails = lambda task: self.image_of(task) == "broken"
        for node in NODES:
            self.add_node(node)

    def up(
        self, volumes: Entry | None = None, stack: str = "shop", settle_time: int = 60, **services: Entry
    ) -> DeployPlan:
        deployment = Deployment(project={"services": services, "volumes": volumes or {}})
        planned = plan_deploy(self.view, prepare_deployment(stack, deployment), Vault(bytes(32)), ids=self.new_id)
        planned = with_side_effects(self.view, planned)
        self.commit(*planned.changes)
        self.advance(settle_time)
        return planned.plan

    def named(self, key: str) -> Service:
        (found,) = self.view.find(Service, "name", f"shop_{key}")
        return found

    def image_of(self, task: Task) -> str:
        return task_spec(self.view, task).container_spec.image.removesuffix(":latest")

    def images(self, *keys: str) -> list[str]:
        return [self.image_of(task) for key in keys for task in self.running(self.named(key).id)]

    def node_of(self, *keys: str) -> str:
        """Return the only node on which the services run."""
        tasks = [self.running(self.named(key).id) for key in keys]
        assert all(tasks), [self.explain(key) for key in keys]
        (node,) = {task.node_id for each in tasks for task in each}
        return node

    def explain(self, key: str) -> str:
        return assess_health(self.view, self.named(key)).reason

    def change_node(self, id: str, **changes: str) -> None:
        self.set_node(id, **changes)
        self.advance(60)
