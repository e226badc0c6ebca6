"""Tests the endpoint that nodes receive for a service on a network."""

import msgspec
import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import EPOCH, Network, Node, NodeStatus, Service, Task, TaskState, TaskStatus
from common.model.service import ReplicatedJob, ServiceMode
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import Backend
from manager.dispatcher.endpoints import (
    build_service_endpoint,
    build_task_backend,
    endpoints_affected_by_node,
    endpoints_affected_by_task,
)
from manager.store.tables import ObjectTables
from manager.store.view import LiveStoreView
from tests.unit.manager.dispatcher.objects import CLUSTER, FRONT, PORT, WEB, make_node, make_web_task

replace = msgspec.structs.replace


def cluster_view(*objects: Task | Service | Network | Node) -> LiveStoreView:
    tables = ObjectTables()
    for object in (*(put.object for put in CLUSTER), *objects):
        tables.set(tables[type(object)].objects.get(object.id), object)
    return LiveStoreView(tables, EPOCH)


def test_an_endpoint_has_the_names_the_vip_and_the_tasks() -> None:
    endpoint = build_service_endpoint(
        cluster_view(make_web_task(1), make_web_task(2, "n2", TaskState.RUNNING)), "web/front"
    )
    assert endpoint is not None
    assert (endpoint.service_name, endpoint.vip, endpoint.aliases, endpoint.ports) == ("web", "10.0.1.2", ["www"], [])
    assert endpoint.backends == [
        Backend(task_id="t1", slot=1, node_id="n1", container_name="web.1.t1", address="10.0.1.11", ready=False),
        Backend(task_id="t2", slot=2, node_id="n2", container_name="web.2.t2", address="10.0.1.12", started=True),
    ]  # fmt: skip


def test_ingress_endpoint_has_the_ingress_ports() -> None:
    endpoint = build_service_endpoint(cluster_view(make_web_task()), "web/ing")
    assert endpoint is not None
    assert (endpoint.vip, endpoint.ports, endpoint.backends[0].address) == ("10.0.0.2", [PORT], "10.0.0.11")


@pytest.mark.parametrize(
    ("labels", "id", "ready"),
    [({ONE_OFF_LABEL: ""}, "web/ing", True), ({ONE_OFF_LABEL: ""}, "web/front", False), ({}, "web/ing", False)],
)
def test_only_a_one_off_job_serves_and_only_on_its_ports(labels: dict[str, str], id: str, ready: bool) -> None:
    job = replace(WEB, spec=replace(WEB.spec, labels=labels, mode=ServiceMode(replicated_job=ReplicatedJob())))
    created = make_web_task(desired_state=TaskState.COMPLETE)
    running = replace(created, status=TaskStatus(state=TaskState.RUNNING))
    endpoint = build_service_endpoint(cluster_view(job, running), id)
    assert endpoint is not None
    assert [backend.ready for backend in endpoint.backends] == [ready]
    assert id in endpoints_affected_by_task(created, running)


def test_a_service_that_publishes_nothing_is_not_on_ingress() -> None:
    unpublished = replace(WEB, endpoint=replace(WEB.endpoint, ports=[]))
    assert build_service_endpoint(cluster_view(unpublished), "web/ing") is None


@pytest.mark.parametrize("id", ["gone/front", "web/gone", "web/host"])
def test_no_endpoint_unless_service_is_attached_to_network(id: str) -> None:
    assert build_service_endpoint(cluster_view(), id) is None


@pytest.mark.parametrize(
    ("fields", "ready"),
    [
        ({"status": TaskStatus(state=TaskState.RUNNING)}, True),
        ({"status": TaskStatus(state=TaskState.RUNNING, healthy=False)}, False),
        ({"status": TaskStatus(state=TaskState.STARTING)}, False),
        ({"status": TaskStatus(state=TaskState.RUNNING), "desired_state": TaskState.SHUTDOWN}, False),
    ],
)
def test_backend_is_ready_only_if_healthy_and_desired_running(fields: dict[str, object], ready: bool) -> None:
    backend = build_task_backend(make_web_task(**fields), "front")  # type: ignore[arg-type]
    assert backend is not None
    assert backend.ready is ready


@pytest.mark.parametrize(
    ("labels", "expected_ready"), [({}, [False, False]), ({COMPOSE_MODE_LABEL: "true"}, [True, False])]
)
def test_project_falls_back_to_started_tasks_if_none_is_healthy(
    labels: dict[str, str], expected_ready: list[bool]
) -> None:
    web = replace(WEB, spec=replace(WEB.spec, labels=labels))
    created, second = make_web_task(1, state=TaskState.STARTING), make_web_task(2, state=TaskState.STARTING)
    unhealthy = replace(created, status=replace(created.status, healthy=False))
    endpoint = build_service_endpoint(cluster_view(web, unhealthy, second), "web/front")
    assert endpoint is not None
    assert [backend.ready for backend in endpoint.backends] == expected_ready
    assert [backend.aliases for backend in endpoint.backends] == ([["-web-1"], ["-web-2"]] if labels else [[], []])
    assert [*endpoints_affected_by_task(created, unhealthy)] == ["web/front", "web/ing"]
    healthy = make_web_task(2, state=TaskState.RUNNING)
    endpoint = build_service_endpoint(cluster_view(web, unhealthy, healthy), "web/front")
    assert endpoint is not None
    assert [backend.ready for backend in endpoint.backends] == [False, True]


def test_backend_on_down_node_is_not_ready() -> None:
    up = make_node("n1", "192.0.2.1")
    down = replace(up, status=NodeStatus(state="down"))
    endpoint = build_service_endpoint(view := cluster_view(make_web_task(state=TaskState.RUNNING), down), "web/front")
    assert endpoint is not None
    assert [backend.ready for backend in endpoint.backends] == [False]
    assert [*endpoints_affected_by_node(view, up, down)] == ["web/front", "web/ing"]
    assert [*endpoints_affected_by_node(view, down, down)] == []


@pytest.mark.parametrize("state", [TaskState.NEW, TaskState.PENDING, TaskState.COMPLETE, TaskState.FAILED])
def test_unassigned_and_terminal_tasks_are_not_backends(state: TaskState) -> None:
    assert build_task_backend(make_web_task(state=state), "front") is None


def test_task_without_address_is_not_a_backend() -> None:
    assert build_task_backend(make_web_task(networks_attachments=()), "front") is None


def test_task_change_invalidates_only_affected_endpoints() -> None:
    preparing, starting, running = (
        make_web_task(state=state) for state in (TaskState.PREPARING, TaskState.STARTING, TaskState.RUNNING)
    )
    assert list(endpoints_affected_by_task(preparing, starting)) == []
    assert list(endpoints_affected_by_task(starting, running)) == ["web/front", "web/ing"]
    assert list(endpoints_affected_by_task(running, None)) == ["web/front", "web/ing"]
    assert list(endpoints_affected_by_task(None, make_web_task(state=TaskState.NEW))) == []
    assert FRONT.id in next(iter(endpoints_affected_by_task(None, running)))
