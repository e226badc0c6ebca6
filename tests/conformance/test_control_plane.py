"""Tests the manager's store, loops and dispatcher with a worker session over a real socket. Only containers and networks are fake."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
from aiohttp import web

from bench.bare_session import BareSession
from common.errors import NotFound
from common.model import (
    Cluster,
    ContainerSpec,
    EndpointSpec,
    Network,
    NetworkSpec,
    Node,
    PortConfig,
    Secret,
    SecretSpec,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
)
from common.model.service import Replicated, SecretReference, TaskRestartPolicy
from common.settings import DaemonSettings
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.store.base import DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks, serving
from tests.harness.tasks import FakeHost, FixedMembership
from tests.harness.wait import eventually
from worker.agent.base import ContainerPhase
from worker.agent.networks.service_networks import ServiceNetworkProgrammer

replace = msgspec.structs.replace


class FakeNetworks:
    """Records the networks and endpoints that the worker configures."""

    preserves_client_ip = True
    conflicting_ports = local_subnets = ()

    def __init__(self) -> None:
        self.resync_requested = asyncio.Event()
        self.network_ids: set[str] = set()
        self.endpoints: list[Any] = []

    def wireguard_info(self) -> None: ...

    def record_keys_sent(self, description: None) -> None: ...

    def rotate_keys(self, rotations: int) -> None: ...

    def attached_containers(self) -> list[str]:
        return []

    async def ensure_network(self, network: Any, *, wait: bool = False) -> None:
        self.network_ids.add(network.id)

    async def remove_unused(self, needed: Any) -> None:
        self.network_ids &= needed()

    async def sync_encryption(self, network: Any) -> None: ...

    def data_path_sources(self, advertised: str) -> list[str]:
        return []

    async def set_peers(self, peers: list[Any]) -> None: ...

    async def set_endpoints(self, endpoints: list[Any]) -> None:
        self.endpoints = endpoints


class ControlPlane:
    """Runs a manager and a worker in one process."""

    def __init__(self, folder: Path, store: StateStore) -> None:
        self.settings = DaemonSettings(root=folder / "root", state=folder)
        self.store = store
        self.host = FakeHost()
        self.networks = FakeNetworks()

    @asynccontextmanager
    async def manager(self) -> AsyncIterator[Dispatcher]:
        dispatcher = Dispatcher(self.store)
        app = web.Application()
        app.add_routes(dispatcher.routes())
        driver = ControlLoopDriver(self.store, create_control_loops())
        async with serving(app, self.settings.manager_socket), background_tasks(dispatcher.run(), driver.run()):
            yield dispatcher

    @asynccontextmanager
    async def worker(self) -> AsyncIterator[None]:
        networks: Any = self.networks
        membership = FixedMembership("node1", self.settings.manager_socket)
        async with background_tasks(
            BareSession(self.settings, membership, self.host, ServiceNetworkProgrammer(networks)).run()
        ):
            yield

    async def update_service(self, id: str, change: Callable[[Service], Service]) -> None:
        service = self.store.view().get(Service, id)
        assert service is not None
        await self.store.commit([PutObject(change(service))])

    async def remove_service(self, id: str) -> None:
        service = self.store.view().get(Service, id)
        assert service is not None
        await self.store.commit([DeleteObject(service)])

    def tasks(self, state: TaskState = TaskState.RUNNING) -> list[Task]:
        return [task for task in self.store.view().all(Task) if task.status.state is state]

    def running_containers(self) -> list[str]:
        return [id for id, container in self.host.containers.items() if container.phase is ContainerPhase.RUNNING]


@pytest.fixture
async def plane(tmp_path: Path) -> AsyncIterator[ControlPlane]:
    async with open_store(InMemoryConsensusLog()) as store:
        ingress = Network(id="ingress", spec=NetworkSpec(name="ingress", driver="overlay", scope="swarm", ingress=True))
        await store.commit([PutObject(Cluster(id="cluster")), PutObject(Node(id="node1")), PutObject(ingress)])
        yield ControlPlane(tmp_path, store)


def make_service(replicas: int, **spec: Any) -> Service:
    template = TaskSpec(
        container_spec=ContainerSpec(image="busybox", **spec), restart_policy=TaskRestartPolicy(delay=0)
    )
    mode = ServiceMode(replicated=Replicated(replicas=replicas))
    return Service(id="web", spec=ServiceSpec(name="web", task_template=template, mode=mode))


def scale_to(replicas: int) -> Callable[[Service], Service]:
    mode = ServiceMode(replicated=Replicated(replicas=replicas))
    return lambda service: replace(service, spec=replace(service.spec, mode=mode))


async def test_service_is_created_scaled_and_removed(plane: ControlPlane) -> None:
    async with plane.manager(), plane.worker():
        await plane.store.commit([PutObject(make_service(5))])
        await eventually(lambda: len(plane.tasks()) == len(plane.running_containers()) == 5)
        await plane.update_service("web", scale_to(2))
        await eventually(lambda: len(plane.host.containers) == len(plane.tasks()) == 2)
        await plane.remove_service("web")
        await eventually(lambda: not plane.host.containers)


async def test_a_failed_task_is_replaced(plane: ControlPlane) -> None:
    async with plane.manager(), plane.worker():
        await plane.store.commit([PutObject(make_service(2))])
        await eventually(lambda: len(plane.running_containers()) == 2)
        victim = plane.running_containers()[0]
        plane.host.change(victim, phase=ContainerPhase.EXITED, exit_code=9)
        await eventually(lambda: len(plane.running_containers()) == 2 and victim not in plane.running_containers())
        task = plane.store.view().get(Task, victim)
        assert task is not None
        assert (task.status.state, task.status.err) == (TaskState.FAILED, "task: non-zero exit (9)")


async def test_a_broken_image_is_rejected_with_its_reason(plane: ControlPlane) -> None:
    async with plane.manager(), plane.worker():
        broken = make_service(1)
        plane.host.always_broken = NotFound("No such image: busybox")
        await plane.store.commit([PutObject(broken)])
        await eventually(lambda: bool(plane.tasks(TaskState.REJECTED)))
        assert plane.tasks(TaskState.REJECTED)[0].status.err == "No such image: busybox"


async def test_secrets_are_delivered_with_their_tasks(plane: ControlPlane) -> None:
    reference = SecretReference(secret_id="s", secret_name="password")
    async with plane.manager(), plane.worker():
        await plane.store.commit(
            [
                PutObject(Secret(id="s", spec=SecretSpec(name="password", data=b"x"))),
                PutObject(make_service(1, secrets=[reference])),
            ]
        )
        await eventually(lambda: len(plane.tasks()) == 1)
        assert [secret.spec.data for secret in plane.host.secrets.values()] == [b"x"]


async def test_service_labels_are_delivered_with_tasks(plane: ControlPlane) -> None:
    labeled = make_service(1)
    labeled = replace(labeled, spec=replace(labeled.spec, labels={"tier": "front"}))
    async with plane.manager(), plane.worker():
        await plane.store.commit([PutObject(labeled)])
        await eventually(lambda: len(plane.tasks()) == 1)
        assert [task.service_annotations for task in plane.host.tasks.values()] == [{"tier": "front"}]


async def test_a_worker_that_restarts_keeps_its_tasks(plane: ControlPlane) -> None:
    async with plane.manager():
        async with plane.worker():
            await plane.store.commit([PutObject(make_service(3))])
            await eventually(lambda: len(plane.tasks()) == 3)
        calls = list(plane.host.calls)
        async with plane.worker():
            await plane.update_service("web", scale_to(4))
            await eventually(lambda: len(plane.tasks()) == 4)
    assert [action for action, _ in plane.host.calls[len(calls) :]] == ["prepare", "start"]


async def test_task_exit_during_manager_outage_is_reported_after_reconnect(plane: ControlPlane) -> None:
    async with plane.worker():
        async with plane.manager():
            await plane.store.commit([PutObject(make_service(2))])
            await eventually(lambda: len(plane.tasks()) == 2)
        victim = plane.running_containers()[0]
        plane.host.change(victim, phase=ContainerPhase.EXITED, exit_code=1)
        async with plane.manager():
            await eventually(
                lambda: (
                    len(plane.running_containers()) == len(plane.tasks()) == 2
                    and victim not in plane.running_containers()
                )
            )


async def test_deleting_task_from_store_removes_its_container(plane: ControlPlane) -> None:
    async with plane.manager(), plane.worker():
        await plane.store.commit([PutObject(make_service(1))])
        await eventually(lambda: len(plane.tasks()) == 1)
        view = plane.store.view()
        web = view.get(Service, "web")
        assert web is not None
        await plane.store.commit([DeleteObject(web), *(DeleteObject(task) for task in view.all(Task))])
        await eventually(lambda: not plane.host.containers)


async def test_published_ports_reach_the_worker(plane: ControlPlane) -> None:
    port = PortConfig(target_port=80, published_port=8080)
    published = make_service(2)
    published = replace(published, spec=replace(published.spec, endpoint_spec=EndpointSpec(ports=[port])))
    async with plane.manager(), plane.worker():
        await plane.store.commit([PutObject(published)])
        await eventually(lambda: len(plane.tasks()) == 2)

        def programmed() -> bool:
            return [len([b for b in e.backends if b.ready]) for e in plane.networks.endpoints if e.ports == [port]] == [
                2
            ]

        await eventually(programmed)
