"""Tests that a task with a route waits for its port when it starts, and for its requests when it stops."""

import asyncio
import os
import socket
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import SECOND, NetworkAttachment, Task, TaskState, TaskStatus
from common.model.service import CONTINUE
from common.model.task import LISTENING_UNHEALTHY_MESSAGE, MAX_HOLD_TIME, NetworkUse
from common.net.tcp_sockets import (
    ESTABLISHED,
    LISTEN,
    TcpSocket,
    process_net_dir,
    read_own_connections,
    read_tcp_sockets,
)
from common.protocol.wire import ServiceEndpoint
from tests.harness.tasks import make_assignments, network, observed_container, task
from worker.agent.base import ContainerPhase
from worker.agent.networks.draining import MAX_WAIT_WHILE_HELD, request_wait_limit, wait_for_requests
from worker.agent.readiness.network_watch import NetworkObservation
from worker.agent.readiness.readiness import FEWER_PORTS_TIMEOUT, OTHER_PORTS_TIMEOUT
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.reconciler import TaskReconciler

PORT_TIMEOUT = timedelta(minutes=5)
NOW = datetime(2024, 5, 1, tzinfo=UTC)
RUNNING = observed_container(phase=ContainerPhase.RUNNING, pid=7, web_port=80)


def tcp_socket(port: int, local: str = "0.0.0.0", state: str = LISTEN) -> TcpSocket:
    return TcpSocket(state, ip_address(local), port, ip_address("10.0.0.2"))


class StartedTask:
    """Reconciles one task whose container is already running."""

    def __init__(self, *ports: int, state: TaskState = TaskState.STARTING, health: str = "", **spec: object) -> None:
        self.task = replace(task(state=state, **spec), route_ports=ports)
        self.reconciler = TaskReconciler({"t1": replace(RUNNING, health=health)})
        self.status: TaskStatus = self.task.status
        self.actions: list[TaskAction] = []
        self.assign(self.task)

    def assign(self, assigned: Task) -> None:
        self.record(self.reconciler.assign(make_assignments(assigned), NOW))

    def check(self, *listeners: TcpSocket, after: timedelta = timedelta()) -> None:
        action = self.actions.pop()
        assert action.kind is TaskActionKind.CHECK_PORTS
        self.record(self.reconciler.finish_action(TaskActionResult(action=action, listeners=listeners), NOW + after))

    def record(self, actions: list[TaskAction]) -> None:
        self.actions += actions
        self.status = self.reconciler.take_status_changes().get("t1", self.status)


def test_unhealthy_task_is_reported_as_listening_after_another_round_of_health_checks() -> None:
    started = StartedTask(80, health="starting", on_unhealthy=CONTINUE)
    started.check()
    unhealthy = replace(RUNNING, health="unhealthy")
    started.record(started.reconciler.on_container_change("t1", unhealthy, NOW + timedelta(seconds=50)))
    started.check(after=timedelta(seconds=89))
    for seconds in (90, 139):
        started.check(tcp_socket(80), after=timedelta(seconds=seconds))
    assert (started.status.state, started.status.message) == (TaskState.RUNNING, "started")

    started.check(tcp_socket(80), after=timedelta(seconds=140))
    assert (started.status.message, started.actions) == (LISTENING_UNHEALTHY_MESSAGE, [])


def test_task_is_starting_until_its_port_accepts_connections() -> None:
    started = StartedTask(0)
    started.check(tcp_socket(9000))
    assert (started.status.state, started.status.healthy) == (TaskState.STARTING, False)
    assert started.status.message.startswith("waiting for port 80 to accept connections: ")
    assert "the application listens on port 9000" in started.status.message
    started.check(tcp_socket(80, "127.0.0.1"))
    assert "only on localhost" in started.status.message
    started.check(tcp_socket(80))
    assert (started.status.state, started.status.healthy, started.actions) == (TaskState.RUNNING, True, [])


def test_running_task_and_task_with_health_check_do_not_wait() -> None:
    for started in (StartedTask(80, state=TaskState.RUNNING), StartedTask(80, health="healthy")):
        assert (started.status.state, started.status.healthy, started.actions) == (TaskState.RUNNING, True, [])


def test_restarted_container_waits_again() -> None:
    started = StartedTask(80)
    started.check(tcp_socket(80))
    for observed in (replace(RUNNING, health="starting"), RUNNING):
        started.record(started.reconciler.on_container_change("t1", observed, NOW))
    assert not started.status.healthy
    started.check(tcp_socket(80))
    assert started.status.healthy


def test_corrected_port_ends_the_wait() -> None:
    started = StartedTask(81)
    started.check(tcp_socket(80))
    started.assign(replace(started.task, route_ports=(80,)))
    started.check(tcp_socket(80))
    assert started.status.state is TaskState.RUNNING


def test_one_closed_port_does_not_block_the_other_routes() -> None:
    started = StartedTask(80, 9000)
    started.check(tcp_socket(80))
    assert "port 9000" in started.status.message
    started.check(tcp_socket(80), after=OTHER_PORTS_TIMEOUT)
    assert started.status.state is TaskState.RUNNING


def test_timeout_is_handled_like_a_failed_health_check() -> None:
    replaced, kept = StartedTask(80), StartedTask(80, on_unhealthy=CONTINUE)
    for started in (replaced, kept):
        started.check()
        started.check(after=PORT_TIMEOUT)
    assert replaced.actions == [TaskAction(TaskActionKind.STOP, "t1", ports=(80,))]
    replaced.record(replaced.reconciler.on_container_change("t1", replace(RUNNING, phase=ContainerPhase.EXITED), NOW))
    assert (replaced.status.state, kept.status.state) == (TaskState.FAILED, TaskState.RUNNING)
    assert all("timed out waiting for port 80" in started.status.err for started in (replaced, kept))
    kept.check(tcp_socket(80), after=2 * PORT_TIMEOUT)
    assert (kept.status.healthy, kept.status.err) == (True, "")


def ingress_task(**spec: object) -> Task:
    ingress = replace(network("ingress"), spec=replace(network("ingress").spec, ingress=True))
    return replace(task(**spec), networks_attachments=(NetworkAttachment(network=ingress, addresses=["10.0.0.5/24"]),))


async def test_stop_waits_only_for_connections_from_the_ingress_network_to_route_ports() -> None:
    forwarded = tcp_socket(80, "10.0.1.5", ESTABLISHED)
    others = [forwarded._replace(remote_address=ip_address("10.0.1.2")), tcp_socket(5432, "10.0.0.5", ESTABLISHED)]
    polls = [[*others, tcp_socket(80, "10.0.0.5", ESTABLISHED)], [forwarded], others]

    async def list_connections() -> list[TcpSocket]:
        return polls.pop(0)

    await wait_for_requests(ingress_task(), (80,), list_connections, 10)
    assert not polls


async def test_wait_for_requests_ends_at_its_limit() -> None:
    async def list_connections() -> list[TcpSocket]:
        return [tcp_socket(80, "10.0.0.5", ESTABLISHED)]

    async with asyncio.timeout(5):
        await wait_for_requests(ingress_task(), (80,), list_connections, 0.001)


def test_wait_limit_is_the_grace_period_unless_a_user_sets_it_or_new_requests_are_held() -> None:
    stopping = task(stop_grace_period=300 * SECOND)
    serving = ServiceEndpoint(service_id=stopping.service_id, service_name="web", network_id="ingress")
    held = replace(serving, awaits_replacement=True)
    assert request_wait_limit(stopping, [serving, replace(held, service_id="other")]) == 300
    assert request_wait_limit(stopping, [held]) == MAX_WAIT_WHILE_HELD
    assert [request_wait_limit(stopping, [serving], timeout) for timeout in (0, 5, -1)] == [0, 5, 300]


def test_sockets_are_read_from_the_kernel() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        listeners = read_tcp_sockets(process_net_dir(os.getpid()), listening=True)
        assert server.getsockname() in [(str(s.local_address), s.local_port) for s in listeners]
        assert client.getsockname()[1] in [s.local_port for s in read_own_connections(os.getpid())]


@pytest.mark.parametrize(
    ("opened", "delay"),
    [((8000, 9404), timedelta()), ((8080, 9404), OTHER_PORTS_TIMEOUT), ((9404,), FEWER_PORTS_TIMEOUT)],
    ids=["same ports", "changed port", "only metrics"],
)
def test_backend_waits_for_its_earlier_ports_but_may_change_them(opened: tuple[int, ...], delay: timedelta) -> None:
    started = StartedTask(80)
    started.assign(replace(started.task, route_ports=(), backend_ports=(8000, 9404)))
    started.check()
    assert started.status.message == "waiting for port 8000, on which the previous version accepted connections"

    waited = timedelta()
    started.check(*map(tcp_socket, opened))
    while not started.status.healthy:
        waited += timedelta(seconds=1)
        started.check(*map(tcp_socket, opened), after=waited)
    assert waited == delay


def test_backend_does_not_wait_for_the_same_random_port() -> None:
    started = StartedTask(80)
    started.assign(replace(started.task, route_ports=(), backend_ports=(8000, 41000)))
    for incomplete in ((8000,), (39000, 39001)):
        started.check(*map(tcp_socket, incomplete))
        assert not started.status.healthy

    started.check(tcp_socket(8000), tcp_socket(39000))
    assert started.status.healthy


def test_network_use_outlives_the_container() -> None:
    started = StartedTask()
    attachment = NetworkAttachment(network_id="n1", addresses=["10.0.0.5/24"])
    started.assign(
        replace(started.task, networks_attachments=(attachment,), service_annotations={COMPOSE_MODE_LABEL: "true"})
    )
    started.reconciler.record_network_use("t1", NetworkObservation({9000}), NOW)
    started.reconciler.record_network_use("t1", NetworkObservation(), NOW + PORT_TIMEOUT)
    started.record(started.reconciler.on_container_change("t1", replace(RUNNING, phase=ContainerPhase.EXITED), NOW))

    assert started.status.state.terminal
    assert started.status.network_use == NetworkUse(ports=(9000,), listening_since=NOW)


@pytest.mark.parametrize("is_optional", [False, True])
def test_release_may_stop_listening_only_if_its_ports_are_optional(is_optional: bool) -> None:
    started = StartedTask(80)
    started.assign(replace(started.task, route_ports=(), backend_ports=(8000,), backend_ports_optional=is_optional))
    started.check()
    assert not started.status.healthy
    started.check(after=MAX_HOLD_TIME)
    assert started.status.healthy == is_optional


@pytest.mark.parametrize("health", ["", "starting"])
def test_open_ports_are_reported_before_the_task_is_ready_but_not_while_it_stops(health: str) -> None:
    started = StartedTask(80, health=health, on_unhealthy=CONTINUE)
    started.assign(replace(started.task, route_ports=(), backend_ports=(9092, 9093), backend_ports_optional=True))
    started.check(tcp_socket(9093))
    assert (started.status.healthy, started.status.early_ports) == (False, (9093,))

    stopping = replace(RUNNING, health="starting", is_stopping=True)
    started.record(started.reconciler.on_container_change("t1", stopping, NOW))
    assert not started.status.early_ports


@pytest.mark.parametrize("health", ["", "starting"])
@pytest.mark.parametrize(("opened", "unopened"), [((), (8000, 41000)), ((39000,), (8000,)), ((8000, 39000), ())])
def test_ready_task_reports_the_earlier_ports_that_it_has_not_opened(
    health: str, opened: tuple[int, ...], unopened: tuple[int, ...]
) -> None:
    started = StartedTask(80, health=health, on_unhealthy=CONTINUE)
    backend = replace(
        started.task,
        route_ports=(),
        backend_ports=(8000, 41000),
        backend_ports_optional=True,
        service_annotations={COMPOSE_MODE_LABEL: "true"},
        networks_attachments=[NetworkAttachment(addresses=["10.0.0.5/24"])],
    )
    started.assign(backend)
    started.check()
    started.check(*map(tcp_socket, opened), after=MAX_HOLD_TIME)
    if health:
        started.record(started.reconciler.on_container_change("t1", replace(RUNNING, health="healthy"), NOW))
    assert started.status.healthy

    for ports in (opened, ()):  # a port that closes later has been opened
        started.reconciler.record_network_use("t1", NetworkObservation(ports), NOW)
        started.record([])
        assert started.status.unopened_ports == unopened
