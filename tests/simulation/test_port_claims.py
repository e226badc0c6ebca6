"""Tests that a deploy or restart sends nodes a new claim to the ports that a service is waiting for."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Deployment, Node, Service, Task, TaskState
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.services.rerun import start_service
from manager.state.services.port_conflicts import describe_port_conflict
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.worker import Behavior, Fault


class Forge(Simulation):
    def __init__(self, mode: str, *, fails: bool = False) -> None:
        self._fault = Fault(TaskState.STARTING, 0, error="port is already allocated") if fails else None
        super().__init__()
        self.add_node("node")
        self._git = {"image": "example", "restart": "always", "ports": [{"target": 22, "published": 22, "mode": mode}]}
        self.deploy()
        for _ in range(4):
            self.advance(5)

    def behavior(self, task: Task) -> Behavior:
        return Behavior(fault=self._fault)

    def deploy(self, **options: Any) -> None:
        prepared = prepare_deployment("forge", Deployment(project={"services": {"git": self._git}}))
        self._commit_any(plan_deploy(self.view, prepared, Vault(bytes(32)), ids=self.new_id, **options).changes)

    def restart_service(self) -> None:
        (service,) = self.view.all(Service)
        self._commit_any(start_service(self.view, service, self.new_id))

    def _commit_any(self, changes: Any) -> None:
        if changes:
            self.commit(*changes)

    def report_ports(self, **fields: list[str]) -> Node:
        (node,) = self.view.all(Node)
        node = replace(node, description=replace(node.description, **fields))
        self.commit(PutObject(node))
        return node

    def claims(self) -> set[str]:
        node = NodeAssignments("node", SubscriptionIndex(), lambda: None, print)
        sent = node.take_snapshot(self.view)
        return {each.port_claim for each in (*sent.endpoints.values(), *sent.tasks.values())} - {""}


@pytest.mark.parametrize("mode", ["ingress", "host"])
@pytest.mark.parametrize("is_waiting", [False, True])
def test_only_a_user_renews_the_claim_of_a_waiting_service(mode: str, is_waiting: bool) -> None:
    forge = Forge(mode, fails=is_waiting and mode == "host")
    if is_waiting and mode == "ingress":
        forge.report_ports(taken_ports=["22/tcp"])

    first = forge.claims()
    forge.deploy(start_stopped=False)  # as for a followed commit
    assert forge.claims() == first
    forge.deploy()
    second = forge.claims()
    forge.restart_service()
    assert len(first | second | forge.claims()) == (3 if is_waiting else 1)


def test_wait_names_its_cause_and_its_end() -> None:
    forge = Forge("ingress")
    node = forge.report_ports(taken_ports=["22/tcp"], awaited_ports=["22/tcp"])
    message = describe_port_conflict(forge.view, node, ["22/tcp"])
    assert "waits five minutes for the process" in message
    assert "restart or deploy the service" in message
