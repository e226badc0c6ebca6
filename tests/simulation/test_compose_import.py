"""Interrupts an import from Docker Compose at every step, in virtual time.

The planner, the controller, the control loops and the node's state machine are real. Docker and the disk are simulated.
"""

import asyncio
import copy
from contextlib import asynccontextmanager, nullcontext, suppress
from itertools import count
from random import Random

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Network, Service, Task, TaskState
from common.model.compose_import import IMPORTED, RESTARTING, REVERTED, STARTING, UNCOMMITTED_STATES
from manager.controllers.compose_imports import ComposeImportController
from manager.dispatcher.endpoints import build_service_endpoint
from manager.stacks.compose_import.planning import plan_import
from manager.state.stacks.compose_imports import find_import, store_import
from tests.harness.virtual_time import run
from tests.unit.manager.test_compose_import_plan import DEPLOY, VAULT, compose_project, new_cluster, prepare
from worker.compose_import.importer import ComposeImporter

pytestmark = pytest.mark.long

FAULTS = ("error", "daemon kill", "reboot", "new leader", "cancel")
STOP_DURATION = 5.0  # seconds; long enough for a new daemon to find a container that is still stopping


class SimulatedNode:
    """Stands in for the ImportHost, its engine and its copy, for one life of the daemon."""

    def __init__(self, world):
        self.world = world
        self.importer = ComposeImporter(self)
        self._staged = []

    def step(self):
        if self.world.node is self:
            self.world.step()
        if self.world.node is not self:
            raise Unavailable("the daemon is dead")

    def connect_engine(self, record):
        return self

    async def inspect_project(self, project):
        documents = copy.deepcopy(self.world.docker)
        for id, document in documents.items():
            document["NetworkSettings"] = {"Networks": {"blog_default": {"NetworkID": self.world.network_ids[id]}}}
        return [*documents.values()]

    async def set_restart_policy(self, id, name, attempts=0):
        self.step()
        self.world.docker[id]["HostConfig"]["RestartPolicy"]["Name"] = name

    async def start(self, id):
        self.step()
        assert self.world.can_start(id)
        self.world.docker[id]["State"]["Running"] = True

    async def find(self, path):
        return self.world.network

    get = find

    async def delete(self, path):
        self.step()
        self.world.network = None

    async def post(self, path, body):
        self.step()
        if path == "/networks/create":
            self.world.network = {"ConfigOnly": False, **body, "Id": self.world.steps}
        else:
            self.world.network_ids[body["Container"]] = self.world.network["Id"]

    async def stop(self, id):
        self.step()
        state = self.world.docker[id]["State"]
        if state["Running"]:
            asyncio.get_running_loop().call_later(STOP_DURATION, state.update, {"Running": False})
            self.step()
            await asyncio.sleep(STOP_DURATION + 0.1)

    async def prepare_images(self, record):
        self.step()

    def find_image_copies(self, record):
        return {}

    async def measure_volumes(self, record):
        return {}

    @asynccontextmanager
    async def stage_volumes(self, record, notes):
        yield [self]
        self.step()
        self.world.shoal_rows = self._staged
        self.step()

    async def run_pass(self, on_copied, *, is_final):
        self._staged = [*self.world.docker_rows]
        self.step()

    def check_volumes_intact(self, record):
        self.step()

    async def discard_volumes(self, record):
        self.step()
        self.world.shoal_rows = None

    def has_task_containers(self, record):
        return bool(self.world.running_tasks())

    def list_task_pids(self, service_id):
        return []

    async def list_open_ports(self, pid):
        return set()

    def leave_ports_free(self, record):
        return nullcontext()


class ImportWorld:
    """Is also the controller's store. `faults` maps step numbers to faults."""

    def __init__(self, faults, *, port_mode, is_broken):
        self.steps = 0
        self.faults = faults
        self.cluster = new_cluster()
        self.cluster.fails = lambda task: is_broken and "_db" in task.name
        self.docker = {each.id: _describe_container(each) for each in compose_project().containers}
        self.original = copy.deepcopy(self.docker)
        self.network = {"Name": "blog_default", "Id": 0, "ConfigOnly": False}
        self.network_ids = dict.fromkeys(self.docker, 0)
        self.acknowledged = []
        self.docker_rows = []
        self.shoal_rows = None
        self.is_committed = False
        self.node = SimulatedNode(self)
        self.controller = ComposeImportController(self, self._advance_on_node)
        self._nodes = [self.node]

        ports = [{"target": 5432, "published": 5432, "mode": port_mode}]
        db = {"ports": ports, "deploy": {**DEPLOY, "restart_policy": {"condition": "none"}}}
        prepared = prepare(db=db)
        unaccepted = plan_import(self.view(), prepared, VAULT, is_dry_run=True).plan.compose_import.unaccepted
        prepared.deployment.accepted_differences.extend(unaccepted)
        self.cluster.commit(*plan_import(self.view(), prepared, VAULT).changes)

    @property
    def record(self):
        return find_import(self.view(), "blog")

    def view(self):
        return self.cluster.view

    async def barrier(self):
        pass

    async def commit(self, changes, **_):
        if changes:
            self.step()
            self.cluster.commit(*changes)
            self.is_committed |= self.record.state in (RESTARTING, STARTING)
            self.step()

    def step(self):
        self._visit_site()
        self.steps += 1
        fault = self.faults.get(self.steps)
        if fault in ("daemon kill", "reboot"):
            self.node = SimulatedNode(self)
            self._nodes.append(self.node)
        if fault == "reboot":
            for document in self.docker.values():
                restarts = document["HostConfig"]["RestartPolicy"]["Name"] == "always"
                document["State"] = {**document["State"], "Running": restarts}  # a pending stop has the old dict
        if fault in ("new leader", "reboot"):
            self.cluster.change_leader()
            self.controller = ComposeImportController(self, self._advance_on_node)
        if fault == "cancel" and self.record.state in UNCOMMITTED_STATES:
            self.cluster.commit(store_import(self.view(), replace(self.record, error="canceled")))
        if fault == "error":
            raise Unavailable("injected failure")

    def running_tasks(self):
        return [task for task in self.view().all(Task) if task.status.state is TaskState.RUNNING]

    def is_stack_serving(self):
        endpoint_ids = (f"{service.id}/ingress" for service in self.view().all(Service))
        endpoints = filter(None, (build_service_endpoint(self.view(), id) for id in endpoint_ids))
        return any(backend.ready for endpoint in endpoints for backend in endpoint.backends)

    def can_start(self, id):
        return self.network and self.network["Id"] == self.network_ids[id] and not self.network["ConfigOnly"]

    def is_docker_running(self):
        return any(document["State"]["Running"] for document in self.docker.values())

    def _visit_site(self):
        if self.is_docker_running() or self.is_stack_serving():
            row = len(self.acknowledged)
            (self.docker_rows if self.is_docker_running() else self.shoal_rows).append(row)
            self.acknowledged.append(row)

    async def _advance_on_node(self, record):
        node = self.node
        report = await node.importer.advance(record)
        if node is not self.node:
            raise Unavailable("connection lost")
        return report

    async def run_import(self, loop):
        for _ in range(200):
            with suppress(Unavailable):
                if await self.controller.sync("blog") is None:
                    break
            await asyncio.sleep(1)
            self.cluster.advance(2)
            self._visit_site()
            assert not (self.is_docker_running() and self.running_tasks()), self.faults
            assert not self.running_tasks() or self.network["ConfigOnly"], self.faults
        await asyncio.sleep(2 * STOP_DURATION)
        self.cluster.advance(10)
        for node in self._nodes:
            await node.importer.close()

    def check_outcome(self):
        assert self.record.state == (IMPORTED if self.is_committed else REVERTED), self.faults
        if self.is_committed:
            assert self.shoal_rows == self.acknowledged, self.faults
            assert self.is_stack_serving(), self.faults
            assert [task.node_id for task in self.running_tasks()] == ["two", "two"], self.faults
            assert {each["HostConfig"]["RestartPolicy"]["Name"] for each in self.docker.values()} == {"no"}, self.faults
        else:
            assert self.docker_rows == self.acknowledged, self.faults
            assert self.docker == self.original, self.faults
            assert self.shoal_rows is None, self.faults
            assert not self.view().all(Service), self.faults
            assert [network.id for network in self.view().all(Network)] == ["ingress"], self.faults


def _describe_container(container):
    return {
        "Id": container.id,
        "Name": container.name,
        "Config": {},
        "State": {"Running": True, "StartedAt": "", "Pid": 1},
        "HostConfig": {"RestartPolicy": {"Name": container.restart_policy}},
    }


def simulate(faults, *, port_mode="ingress", is_broken=False):
    world = ImportWorld(faults, port_mode=port_mode, is_broken=is_broken)
    run(world.run_import)
    world.check_outcome()
    return world


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(("port_mode", "is_broken"), [("ingress", False), ("host", False), ("ingress", True)])
def test_exactly_one_side_serves_all_writes_after_a_fault_at_any_step(fault, port_mode, is_broken):
    for step in count(1):
        world = simulate({step: fault}, port_mode=port_mode, is_broken=is_broken)
        if world.steps < step:
            break
    assert world.is_committed != is_broken


@pytest.mark.parametrize("seed", range(30))
def test_exactly_one_side_serves_all_writes_after_several_faults(seed):
    random = Random(seed)
    simulate({random.randrange(8, 45): random.choice(FAULTS) for _ in range(5)})
