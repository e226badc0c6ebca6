"""Checks that Shoal exports the metrics that the alert rules and the Grafana dashboard query."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from aiohttp.test_utils import make_mocked_request

from common.api import http
from common.disk_settings import DiskAmount
from common.identity.identity import NodeIdentity
from common.model import Autoscale, BackupSchedule, Cluster, Node, Service, ServiceMode, ServiceSpec, Task, TaskState
from common.model.node import NodeDescription, NodeStatus
from common.model.service import JobRun, JobStatus, ReplicatedJob, ScalingStatus, Schedule
from common.model.task import TaskStatus
from common.model.web import ProxyListenConfig
from common.settings import DaemonSettings
from tests.harness.certificates import CertificateAuthority
from tests.harness.manager_metrics import (
    manager_metrics,
)
from tests.harness.webproxy import LoopbackNetwork
from worker.agent.metrics import SessionMetrics as SessionMeasures
from worker.api.metrics import metrics as workers
from worker.disk.pressure import DiskPressureMonitor
from worker.proxy.accesslog import AccessLog
from worker.proxy.proxy import WebProxy
from worker.storage.backups import status
from worker.storage.backups.scheduler import ActiveBackupPlan
from worker.storage.backups.timing import BackupStatus

MONITORING_DIR = Path(__file__).parents[3] / "packaging" / "monitoring"
PANELS: list[dict[str, Any]] = json.loads((MONITORING_DIR / "dashboard.json").read_text())["panels"]
BACKUP_STATUS = {"data": ActiveBackupPlan(BackupSchedule(to="offsite"), BackupStatus(target="offsite", since=1.0))}
HISTOGRAM_SUFFIX = re.compile(r"_(bucket|sum|count)$")  # histogram series


async def node_metrics(directory: Path, identity: NodeIdentity, refused: int = 0, certificate: str = "") -> str:
    """Return the metrics page of a node whose manager contributes no metrics."""

    async def empty_response(*_: object, **__: object) -> bytes:
        return b""

    network = LoopbackNetwork(ProxyListenConfig())
    doctor = SimpleNamespace(repairs={}, comparison_count=0, unrepaired_count=2)
    components: dict[str, Any] = {
        "settings": DaemonSettings(root=directory, tls_cert=certificate),
        "runtime": None,
        "containers": SimpleNamespace(list=list),
        "images": SimpleNamespace(count=int),
        "networks": SimpleNamespace(doctor=doctor),
        "proxy": WebProxy(
            directory, directory, network, network.wait_programmed, AccessLog(directory / "pipe", directory / "log")
        ),
    }
    manager: Any = SimpleNamespace(call=empty_response)
    membership: Any = SimpleNamespace(runs_manager=True, identity=identity)
    app = http.create_http_application()
    app[http.ERROR_COUNTS][404] += refused
    endpoint = workers.MetricsEndpoint(
        **components,
        manager=manager,
        membership=membership,
        session_metrics=SessionMeasures(),
        disk_monitor=DiskPressureMonitor(Path("/"), DiskAmount(size=0), []),
        render_volume_metrics=status.backup_metrics(BACKUP_STATUS).render,
    )
    body = (await endpoint.scrape(make_mocked_request("GET", "/metrics", app=app))).body
    assert isinstance(body, bytes)
    return body.decode()


def promql_queries() -> Iterator[tuple[str, str]]:
    """Yield (alert name or panel title, PromQL expression) for every query."""
    for group in yaml.safe_load((MONITORING_DIR / "alerts.yaml").read_text())["groups"]:
        yield from ((rule["alert"], rule["expr"]) for rule in group["rules"])
    yield from ((panel["title"], target["expr"]) for panel in PANELS for target in panel["targets"])


async def test_every_metric_that_rules_and_dashboard_name_exists(tmp_path: Path) -> None:
    text = await manager_metrics() + await node_metrics(tmp_path, NodeIdentity(node_id="n1"))
    exported = set(re.findall(r"^# TYPE (\w+)", text, re.MULTILINE))
    referenced = {
        (source, HISTOGRAM_SUFFIX.sub("", name))
        for source, text in promql_queries()
        for name in re.findall(r"\bshoal_\w+", text)
    }
    assert len(referenced) > 20
    assert {(source, name) for source, name in referenced if name not in exported} == set()


def test_dashboard_panels_fill_the_width_without_overlap() -> None:
    positions = [panel["gridPos"] for panel in PANELS]
    cells = [(x, y) for p in positions for x in range(p["x"], p["x"] + p["w"]) for y in range(p["y"], p["y"] + p["h"])]
    assert len(cells) == len(set(cells))
    assert {x for x, _ in cells} == set(range(24))
    assert len({panel["id"] for panel in PANELS}) == len(PANELS)


async def test_healthy_tasks_and_down_nodes_are_exported() -> None:
    def task(id: str, *, healthy: bool) -> Task:
        status = TaskStatus(state=TaskState.RUNNING, healthy=healthy)
        return Task(id=id, service_id="s1", node_id="n1", desired_state=TaskState.RUNNING, status=status)

    def node(id: str, state: str) -> Node:
        return Node(id=id, description=NodeDescription(hostname=f"host-{id}"), status=NodeStatus(state=state))

    service = Service(id="s1", spec=ServiceSpec(name="web"))
    tasks = [task("t1", healthy=True), task("t2", healthy=True), task("t3", healthy=False)]
    lines = (await manager_metrics(service, *tasks, node("n1", "ready"), node("n2", "down"))).splitlines()
    assert 'shoal_service_tasks_running{service="web"} 3.0' in lines
    assert 'shoal_service_tasks_healthy{service="web"} 2.0' in lines
    assert [line for line in lines if line.startswith("shoal_node_down")] == ['shoal_node_down{node="host-n2"} 1.0']


async def test_scheduled_job_runs_are_exported() -> None:
    at = datetime(2026, 1, 1, tzinfo=UTC)
    runs = [JobRun(iteration=1, state="complete", ended_at=at), JobRun(iteration=2, state="failed", ended_at=at)]
    mode = ServiceMode(replicated_job=ReplicatedJob())
    spec = ServiceSpec(name="backup", mode=mode, schedule=Schedule(cron="@daily"))
    status = JobStatus(runs=runs, next_run=at + timedelta(days=1))
    lines = (await manager_metrics(Service(id="s1", spec=spec, job_status=status))).splitlines()
    values = {line.partition("{")[0]: float(line.split()[-1]) for line in lines if line.startswith("shoal_job_")}
    assert values == {
        "shoal_job_next_run_seconds": at.timestamp() + 86400,
        "shoal_job_last_success_seconds": at.timestamp(),
        "shoal_job_failed": 1,
    }


async def test_node_exports_certificate_expiry_and_rejected_requests(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    ca.issue("server", use="server")
    node_certificate = (ca.directory / "server.pem").read_text()
    identity = NodeIdentity(node_id="n1", certificate=node_certificate, roots=ca.file.read_text())
    text = await node_metrics(tmp_path, identity, refused=3, certificate=str(ca.directory / "server.pem"))
    expiries = dict(
        re.findall(r'^shoal_worker_certificate_not_after_seconds{certificate="(\w+)"} (\S+)', text, re.MULTILINE)
    )
    assert expiries.keys() == {"node", "ca", "server"}
    assert expiries["node"] == expiries["server"]
    assert 'shoal_worker_requests_refused_total{status="404"} 3.0' in text
    assert "shoal_worker_network_differences 2.0" in text


@pytest.mark.parametrize("text", [None, "no certificate"])
async def test_a_certificate_that_cannot_be_read_is_left_out(tmp_path: Path, text: str | None) -> None:
    if text is not None:
        (tmp_path / "server.pem").write_text(text)
    page = await node_metrics(tmp_path, NodeIdentity(node_id="n1"), certificate=str(tmp_path / "server.pem"))
    assert 'certificate="server"' not in page


async def test_autoscaling_and_rebalancing_are_exported() -> None:
    spec = ServiceSpec(name="web", autoscale=Autoscale(min=2, max=9, cpu=70))
    service = Service(id="s1", spec=spec, scaling=ScalingStatus(error="w1: no task metrics received"))
    cluster = Cluster(id="c1", rebalancing_since=datetime(2026, 1, 1, tzinfo=UTC))
    assert {*(await manager_metrics(service, cluster)).splitlines()} >= {
        'shoal_service_tasks_min{service="web"} 2.0',
        'shoal_service_tasks_max{service="web"} 9.0',
        'shoal_service_load_unknown{service="web"} 1.0',
        "shoal_rebalancing 1.0",
    }
    assert "shoal_rebalancing 0.0" in await manager_metrics(Cluster(id="c1"))
