"""Simulates a `shoal up` stack whose services declare in their environment how they listen and exit."""

from datetime import timedelta

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Service, Task, TaskState
from common.model.task import NetworkUse
from common.protocol.wire import ServiceEndpoint
from common.reasons import Reason
from manager.dispatcher.endpoints import endpoint_id
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import CommitEvent, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.worker import Behavior, Fault

TICK = 0.5  # seconds


def define(listens: str = "9000", start: float = 3, exits: float = 0, **keys: object) -> dict:
    """Return a service whose environment tells the simulation how its containers behave."""
    environment = {"LISTENS": listens, "START": str(start), "EXITS": str(exits)}
    environment |= {"SOCKETS": keys.pop("sockets", "")}
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, **keys.pop("deploy", {})}
    return {"image": "example", "restart": "always", "environment": environment, "deploy": deploy, **keys}


class Shop(Simulation):
    """Counts the seconds for which `app` is down, and for which requests wait for it."""

    def __init__(self, **services: dict) -> None:
        self.rejects_app = False  # its database does, so every version exits
        self._subscriptions = SubscriptionIndex()
        super().__init__()
        self.add_node("node")
        self._services: dict[str, dict] = {}
        self.downtime = 0.0
        self.held_time = 0.0
        self.route_held_time = 0.0
        self.deploy(**services)
        for _ in range(4):
            self.advance(5)

    def check_commit(self, event: CommitEvent) -> None:
        super().check_commit(event)
        for change in event.changes:
            self._subscriptions.apply_change(self.view, change)

    def named(self, key: str) -> Service:
        (service,) = self.view.find(Service, "name", f"shop_{key}")
        return service

    def behavior(self, task: Task) -> Behavior:
        container = task_spec(self.view, task).container_spec
        settings = dict(entry.split("=") for entry in container.env)
        exits_after = float(settings["EXITS"])
        if self.rejects_app and task.service_id == self.named("app").id:
            exits_after = exits_after or float(settings["START"])
        fault = Fault(TaskState.STARTING, exits_after, error="exit 1", reason=Reason.NONZERO_EXIT)
        return Behavior(
            fault=fault if exits_after else None,
            is_stateless=not container.mounts and "declares-volume" not in container.image,
            start_time=float(settings["START"]),
            network_use=NetworkUse(
                ports=tuple(map(int, settings["LISTENS"].split())),
                socket_mounts=tuple(settings["SOCKETS"].split()),
            ),
        )

    def deploy(self, **changed: dict) -> dict[str, str]:
        """Return the plan's update order by service name."""
        self._services |= changed
        deployment = Deployment(project={"services": self._services, "volumes": {"uploads": {}, "data": {}}})
        planned = plan_deploy(self.view, prepare_deployment("shop", deployment), Vault(bytes(32)), ids=self.new_id)
        self.plan = planned.plan
        self.commit(*planned.changes)
        return {step.name: step.order for step in planned.plan.steps}

    def vip(self) -> ServiceEndpoint:
        app = self.named("app")
        return self._subscriptions.endpoint(self.view, endpoint_id(app.id, app.endpoint.virtual_ips[0].network_id))

    def report(self, reason: str = "", **fields: object) -> None:
        """Change the status of the newest task of `app`."""
        task = max(self.view.find(Task, "service", self.named("app").id), key=lambda each: each.created_at)
        self.commit(PutObject(replace(task, status=replace(task.status, **fields).with_reason(reason))))

    def finish_update(self) -> str:
        deadline = self.now + timedelta(minutes=5)
        while not self.named("app").update_status.completed_at:
            assert self.now < deadline
            self.advance(TICK)
            app = self.named("app")
            route = self._subscriptions.endpoint(self.view, endpoint_id(self.named("nginx").id, "ingress"))
            vip = self.vip()
            if route and route.awaits_replacement:
                assert vip.awaits_replacement
                self.route_held_time += TICK
            if vip.awaits_replacement:
                self.held_time += TICK
            if not self.running(app.id):
                self.downtime += TICK
        return self.named("app").update_status.state
