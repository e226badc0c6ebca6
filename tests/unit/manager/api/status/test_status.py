"""Tests that the status endpoint and the route list report one verdict."""

import socket
from collections import Counter
from datetime import datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from cli.show.status_report import StatusReport
from cli.stack.watch.status import _format_warnings
from common.auth.caller import Caller
from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import (
    SECOND,
    Network,
    Node,
    TaskState,
    VolumePlacement,
    VolumeState,
    WebCertificate,
    WebCertificateSpec,
)
from common.model.disk_consumer import CONTAINER, LOG, VOLUME, DiskConsumer
from common.model.node import NodeCheckFailure
from common.model.service import JobRun
from common.model.task import UNHEALTHY_ERROR, ClosedPorts, NetworkUse
from common.model.volume_placement import BackupSchedule, VolumePlacementSpec
from manager.api.status.status import PATH
from manager.api.status.summaries import summarize_service
from manager.api.web import web
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from manager.dispatcher.volume_states import volume_placement_changes
from manager.findings.finding import Kind
from manager.store.base import PutObject
from manager.web_dns import HostnameChecker
from tests.harness.api_requests import STACKS, deploy_request, forwarded_headers, project
from tests.harness.findings import list_alerts, list_findings
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.running_stack import ROUTE, deploy, only_service, report_tasks
from tests.unit.scaling.operations import count_lines


async def assert_verdict(manager: Api, level: str, text: str) -> None:
    """Check that the status reports this problem first."""
    status = await manager.get(PATH, stack="shop")
    problem = status["Problems"][0]
    assert (status["Level"], problem["Level"]) == (level, level)
    assert text in problem["Text"]
    assert problem["Remedy"]


async def test_working_stack_has_no_problems(manager: Api) -> None:
    await deploy(manager, **ROUTE)
    await manager.settle()
    status = await manager.get(PATH, stack="shop")
    (service,), (last,) = status["Services"], status["Deploys"]
    assert (status["Level"], status["Problems"]) == ("ok", [])
    assert (service["State"], service["Ready"], service["URLs"]) == ("running", 1, ["https://shop.internal"])
    assert (last["Revision"], last["Status"]) == (1, "succeeded")
    assert datetime.fromisoformat(last["At"]) <= manager.store.view().now
    assert (await manager.get(web.PATH))[0]["Troubles"] == []
    assert (await manager.expect_error("GET", PATH, stack="blog"))[0] == 404


async def test_service_that_has_not_started_is_not_reported_as_working(manager: Api) -> None:
    await deploy(manager)
    await report_tasks(manager, state=TaskState.PREPARING)
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], status["Services"][0]["State"]) == ("warning", "starting")
    assert status["Problems"][0]["Text"] == "service shop_web is not ready yet: pulling image"


async def test_wrong_route_port_is_reported_while_the_task_waits_for_it(manager: Api) -> None:
    await deploy(manager, **ROUTE)
    message = "waiting for port 80 to accept connections: the application listens on port 3000"
    await report_tasks(manager, state=TaskState.STARTING, healthy=False, message=message)
    await assert_verdict(manager, "warning", message)


async def test_route_of_an_unhealthy_task_is_down(manager: Api) -> None:
    await deploy(manager, **ROUTE)
    await report_tasks(manager, healthy=False, err=f"{UNHEALTHY_ERROR}: refused")
    await assert_verdict(manager, "error", "refused")
    (route,) = await manager.get(web.PATH)
    assert (route["Down"], route["Troubles"]) == (True, [f"no task is ready: {UNHEALTHY_ERROR}: refused"])


@pytest.mark.parametrize(
    ("service", "closed", "level", "text"),
    [
        ({"ports": ["8080:81"]}, ClosedPorts(ports=[81], listening=[80]), "error", "port 81, only on port 80"),
        ({"ports": ["8080:80"]}, ClosedPorts(ports=[80], loopback=[80]), "error", "port 80 only on localhost"),
        ({"ports": ["8080:80", "8443:443"]}, ClosedPorts(ports=[443], listening=[80]), "warning", "port 443"),
        (ROUTE, ClosedPorts(ports=[80]), "error", "port 80 or any other port"),
    ],
)
async def test_closed_port_is_reported(
    manager: Api, service: dict[str, Any], closed: ClosedPorts, level: str, text: str
) -> None:
    await deploy(manager, **service)
    await report_tasks(manager, closed_ports=closed)
    await assert_verdict(manager, level, text)
    assert text in summarize_service(manager.store.view(), only_service(manager)).port_problem
    assert all(route["Down"] and text in route["Troubles"][0] for route in await manager.get(web.PATH))
    assert "ClosedPorts" not in (await manager.get("/tasks"))[0]["Status"]


async def test_dns_and_certificate_problems_are_reported(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    lookups = []

    def fail_lookup(host: str, *_: object, **__: object) -> None:
        lookups.append(host)
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    await deploy(manager, **{"x-shoal": {"web": "shop.example.com:80"}})
    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    monkeypatch.setattr(HostnameChecker, "_max_age", lambda *_: float("inf"))
    problems = (await manager.get(PATH, stack="shop"))["Problems"]
    assert [(problem["Level"], problem["Text"]) for problem in problems] == [
        ("warning", "shop.example.com: certificate issuance is pending"),
        ("warning", "shop.example.com: no DNS record found"),
    ]

    spec = WebCertificateSpec(name="shop.example.com", names=["shop.example.com"])
    await manager.store.commit([PutObject(WebCertificate(id="c", spec=spec, error="validation failed"))])
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], status["Problems"][0]["Text"]) == ("error", "shop.example.com: validation failed")
    assert lookups == ["shop.example.com"], "a recent result is reused"


@pytest.mark.parametrize(("labels", "state"), [({COMPOSE_MODE_LABEL: "true"}, "failing"), ({}, "troubled")])
async def test_reservation_larger_than_every_node_fails_a_compose_service(
    manager: Api, labels: dict[str, str], state: str
) -> None:
    template = {"ContainerSpec": {"Image": "busybox"}, "Resources": {"Reservations": {"MemoryBytes": 1 << 40}}}
    spec = {"Name": "shop_web", "Labels": {STACK_LABEL: "shop", **labels}, "TaskTemplate": template}
    await manager.post("/services/create", spec)
    await manager.settle()
    await assert_verdict(manager, "error", "lower the reservation or add a larger node")
    assert (await manager.get("/services", status="1"))[0]["Health"]["State"] == state


async def test_volume_shows_lag_and_overdue_backup(manager: Api) -> None:
    mount = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
    await manager.post(
        "/services/create", {"Name": "shop_db", "Labels": {STACK_LABEL: "shop"}, "TaskTemplate": template}
    )
    now = manager.store.view().now
    states = {
        NODE: VolumeState(epoch=1, backed_up_at=now - timedelta(hours=3)),
        "other": VolumeState(epoch=1, taken_at=now - timedelta(seconds=7)),
    }
    spec = VolumePlacementSpec(name="shop_data", copies=1, backup=BackupSchedule(to="s3", every=3600 * SECOND))
    placement = VolumePlacement(id="v", spec=spec, primary=NODE, replicas=["other"], states=states)
    await manager.store.commit([PutObject(placement)])

    status = await manager.get(PATH, stack="shop")
    (volume,) = status["Volumes"]
    assert volume["LagSeconds"] >= 7
    assert (volume["Replicas"], datetime.fromisoformat(volume["LastBackupAt"])) == (1, now - timedelta(hours=3))
    assert "backups" in [problem["Check"] for problem in status["Problems"]]


async def test_status_and_deploy_report_a_slow_volume_with_its_remedy(manager: Api) -> None:
    states = {NODE: VolumeState(epoch=1, slow_path=True, sync_seconds=47)}
    spec = VolumePlacementSpec(name="shop_data", copies=1)
    await manager.store.commit([PutObject(VolumePlacement(id="v", spec=spec, primary=NODE, states=states))])
    mount = {
        "Type": "volume",
        "Source": "shop_data",
        "Target": "/data",
        "VolumeOptions": {"Labels": {"shoal.copies": "1"}},
    }
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
    created = await manager.post(
        "/services/create", {"Name": "shop_db", "Labels": {STACK_LABEL: "shop"}, "TaskTemplate": template}
    )

    status = await manager.get(PATH, stack="shop")
    for report in (str(created["Warnings"]), str(status["Problems"])):
        assert "syncs only every 47s" in report
        assert "--volume-pool" in report


async def test_replica_from_the_future_does_not_count_as_current(manager: Api) -> None:
    taken_at = manager.store.view().now + timedelta(days=20)
    states = {NODE: VolumeState(epoch=1), "other": VolumeState(epoch=1, taken_at=taken_at)}
    spec = VolumePlacementSpec(name="data", copies=1)
    await manager.store.commit(
        [PutObject(VolumePlacement(id="v", spec=spec, primary=NODE, replicas=["other"], states=states))]
    )
    assert "its lag is unknown" in list_findings(manager.store.view(), Kind.REPLICAS)[0].text


async def test_deploy_role_sees_only_its_stack_and_view_role_sees_the_cluster(manager: Api) -> None:
    await deploy(manager, "shop")
    await deploy(manager, "blog")
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, status=replace(node.status, state="down")))])

    alice = forwarded_headers(Caller("alice", "deploy", ("shop",)))
    _, own = await manager.call("GET", PATH, headers=alice)
    assert [service["Name"] for service in own["Services"]] == ["shop_web"]
    assert "blog" not in str(own)
    assert (await manager.expect_error("GET", PATH, headers=alice, stack="blog"))[0] == 404

    _, whole = await manager.call("GET", PATH, headers=forwarded_headers(Caller("vera", "view", ())))
    assert (len(whole["Services"]), whole["Cluster"]["ReadyNodes"], whole["Level"]) == (2, 0, "error")
    assert "nodes" in [problem["Check"] for problem in whole["Problems"]]


async def test_last_backup_is_still_known_after_a_failover(manager: Api) -> None:
    container = {"Image": "busybox", "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]}
    await manager.post("/services/create", {"Name": "db", "TaskTemplate": {"ContainerSpec": container}})
    store = manager.store
    backed_up_at = store.view().now
    await store.commit([PutObject(VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary="lost"))])
    report = {("lost", "data"): VolumeState(epoch=1, backed_up_at=backed_up_at)}
    await store.commit(volume_placement_changes(store.view(), report))

    (placement,) = store.view().all(VolumePlacement)
    await store.commit([PutObject(replace(placement, primary=NODE, epoch=2, states={}))])
    await store.commit(volume_placement_changes(store.view(), {(NODE, "data"): VolumeState(epoch=2)}))

    (volume,) = (await manager.get(PATH))["Volumes"]
    assert datetime.fromisoformat(volume["LastBackupAt"]) == backed_up_at


async def test_route_that_replaces_port_80_does_not_conflict_with_it(manager: Api) -> None:
    await deploy(manager, ports=["80:80", "81:81"])
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={"ports": ["81:81"], **ROUTE})))
    service = only_service(manager)
    assert len(service.endpoint.ports) == 2, "the allocator has not run yet"

    view = manager.store.view()
    (ingress,) = (network for network in view.all(Network) if network.spec.ingress)
    endpoint = build_service_endpoint(view, endpoint_id(service.id, ingress.id))
    assert endpoint is not None
    assert endpoint.web
    assert [port.published_port for port in endpoint.ports] == [81]


@pytest.mark.parametrize("web", ["shop.internal:80", "shop.localhost:80"])
async def test_work_for_a_stacks_status_does_not_grow_with_the_nodes(manager: Api, web: str) -> None:
    await deploy(manager, **{"x-shoal": {"web": web}})
    (node,) = manager.store.view().all(Node)

    async def count_work() -> Counter[str]:
        with count_lines() as lines:
            await manager.get(PATH, stack="shop")
        return lines

    few = await count_work()
    await manager.store.commit([PutObject(Node(id=f"added{number}", status=node.status)) for number in range(50)])
    many = await count_work()
    assert not {function: lines for function, lines in (many - few).items() if lines >= 50}


async def test_unopened_port_is_reported_until_it_opens_but_changes_no_level(manager: Api) -> None:
    await deploy(manager)
    await report_tasks(manager, unopened_ports=(9000,))
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], status["Problems"]) == ("ok", [])
    assert "UnopenedPorts" not in (await manager.get("/tasks"))[0]["Status"]

    name = only_service(manager).spec.name
    report = StatusReport(status, {name: []}, trunc=True, color=False)
    for lines in (report.lines(), _format_warnings(status, [name])):
        assert any("has not opened port 9000" in line for line in lines)

    await report_tasks(manager, unopened_ports=(9000,), network_use=NetworkUse(ports=(9000,)))
    assert (await manager.get(PATH, stack="shop"))["Notices"] == []


async def describe_disk(manager: Api, node_id: str, **fields: object) -> None:
    node = manager.store.view().get(Node, node_id) or Node(id=node_id)
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, **fields)))])


async def test_low_disk_of_a_stacks_node_is_a_notice_until_it_is_full(manager: Api) -> None:
    await deploy(manager)
    await describe_disk(manager, "unused", disk_pressure=True, disk_full=True)
    await describe_disk(manager, NODE, disk_pressure=True)
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], [notice["Check"] for notice in status["Notices"]]) == ("ok", ["disk"])

    await describe_disk(manager, NODE, disk_full=True)
    await assert_verdict(manager, "error", "a disk of this node is full")
    assert (await manager.get(PATH, stack="shop"))["Notices"] == []


@pytest.mark.parametrize(
    ("consumer", "text", "command"),
    [
        (
            DiskConsumer(kind=CONTAINER, name="blog_web.1.x", service="blog_web", size=2 * 10**9),
            "container blog_web.1.x of service blog_web, with about 2GB",
            "`shoal container rm -f blog_web.1.x`",
        ),
        (
            DiskConsumer(kind=LOG, name="blog", path="/data dir/x-json.log", size=10**9),
            "the log of container blog, with about 1GB",
            "`truncate -s 0 '/data dir/x-json.log'*`",
        ),
        (
            DiskConsumer(kind=VOLUME, name="blog_data", service="blog_db", files=120_000),
            "volume blog_data of service blog_db, with about 120,000 files",
            "`shoal volume move blog_data NODE`",
        ),
    ],
)
async def test_one_finding_names_what_fills_the_disk(
    manager: Api, consumer: DiskConsumer, text: str, command: str
) -> None:
    await deploy(manager)
    probe = NodeCheckFailure(topic="disk", level="error", text="the file system of /data has only 0.0% free space")
    await describe_disk(
        manager, NODE, disk_pressure=True, disk_full=True, largest_disk_consumer=consumer, failed_checks=[probe]
    )
    for status in (await manager.get(PATH), await manager.get(PATH, stack="shop")):
        (problem,) = (each for each in status["Problems"] if each["Check"] == "disk")
        assert text in problem["Text"]
        assert command in problem["Remedy"]

    _, own = await manager.call("GET", PATH, headers=forwarded_headers(Caller("alice", "deploy", ("shop",))))
    assert "is full" in str(own)
    assert "blog" not in str(own)


async def test_read_only_disk_of_a_stacks_node_is_an_error(manager: Api) -> None:
    await deploy(manager)
    await describe_disk(manager, NODE, read_only_directory="/var/lib/shoal")
    await assert_verdict(manager, "error", "the disk that holds /var/lib/shoal is read-only")


@pytest.mark.parametrize(
    ("overlap", "active", "reason"), [("forbid", 1, "busy with run 1 since"), ("allow", 20, "busy with 20 runs since")]
)
async def test_run_that_blocks_its_schedule_is_a_notice_and_after_a_day_a_warning(
    manager: Api, overlap: str, active: int, reason: str
) -> None:
    await deploy(manager, **{"x-shoal": {"schedule": {"cron": "@yearly", "overlap": overlap}}})

    async def report_runs(count: int, age: timedelta, *, has_skipped: bool) -> tuple[str, list[str]]:
        service = only_service(manager)
        started_at = manager.store.view().now - age
        runs = [JobRun(iteration=number + 1, state="running", started_at=started_at) for number in range(count)]
        runs += [JobRun(state="skipped")] * has_skipped
        await manager.store.commit([PutObject(replace(service, job_status=replace(service.job_status, runs=runs)))])
        status = await manager.get(PATH, stack="shop")
        return status["Level"], [notice["Check"] for notice in status["Notices"]]

    assert await report_runs(active, timedelta(days=2), has_skipped=False) == ("ok", [])
    assert await report_runs(active - 1, timedelta(days=2), has_skipped=True) == ("ok", [])
    assert await report_runs(active, timedelta(hours=23), has_skipped=True) == ("ok", ["schedule"])
    assert list_alerts(manager.store.view(), Kind.BLOCKED_SCHEDULE) == []

    assert await report_runs(active, timedelta(hours=25), has_skipped=True) == ("warning", [])
    await assert_verdict(manager, "warning", reason)
    (alert,) = list_alerts(manager.store.view(), Kind.BLOCKED_SCHEDULE)
    assert (alert.topic, alert.stack) == ("services", "shop")
