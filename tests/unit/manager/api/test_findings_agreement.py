"""Injects each kind of fault, and checks that status, doctor and notifications report it alike and clear together.

The dashboard shows the response of the status endpoint unchanged, which tests/dashboard/test_cluster.py checks.
"""

import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.auth.caller import Caller
from common.errors import NoSpace
from common.model import Node, Receiver, ReceiverSpec, Task, TaskState, TaskStatus, VolumePlacement
from common.model.volume_placement import VolumePlacementSpec
from common.protocol import wire
from common.protocol.checkup import CLUSTER_CHECKUP_PATH, WARNING, DoctorFinding
from manager.api import web_doctor
from manager.api.data_path.findings import DATA_PATH
from manager.api.status import PATH
from manager.controllers.notifications import active_alerts
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.notifier import AlertRecorder
from manager.findings.finder import Finder, create_finder
from manager.findings.finding import Category, Kind, SubjectType
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import STACKS, deploy_request, forwarded_headers, project
from tests.harness.fault_injection import HOST, INJECTIONS, SECOND_NODE, Shop, changed
from tests.unit.manager.api.api import NODE, Api

Report = set[tuple[str, str, str]]  # levels, texts and remedies
LISTED_KINDS = [kind for kind in Kind if kind.value.category in (Category.FAULT, Category.PROGRESS)]
PROBED_TOPICS = [kind.value.doctor_topic for kind in Kind if kind.value.category is Category.PROBE]


@pytest.fixture(autouse=True)
async def healthy_shop(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deploy the stack. Probes of nodes and of the CA find nothing, and no public hostname has a DNS record."""

    async def report_healthy_node(*_: object) -> wire.NetworkReport:
        now = manager.store.view().now.timestamp()
        return wire.NetworkReport(id="", started_at=now, finished_at=now)

    async def find_nothing(*_: object) -> list[Any]:
        return []

    def fail_lookup(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(manager.context.dispatcher, "check_node_network", report_healthy_node)
    monkeypatch.setattr(manager.context.group, "votes", True)
    monkeypatch.setattr(web_doctor, "check_acme_ca", find_nothing)
    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)

    compose = project(web={"x-shoal": {"web": f"{HOST}:80"}, "volumes": ["data:/data"]}) | {"volumes": {"data": {}}}
    await manager.post(f"{STACKS}/shop", deploy_request(compose))
    await manager.settle()
    shop = Shop(manager.store.view())
    running = TaskStatus(state=TaskState.RUNNING, timestamp=shop.now)
    await manager.store.commit([PutObject(shop.only(Task, node_id=NODE, status=running))])
    await manager.settle()

    first = shop.only(Node, status__state="ready", status__addr="", description__hostname="first")
    second = changed(Node(id=SECOND_NODE), status__state="ready", description__hostname=SECOND_NODE)
    volume = VolumePlacement(id="v", spec=VolumePlacementSpec(name="shop_data"), primary=NODE)
    receiver = Receiver(id="ops", spec=ReceiverSpec(name="ops", after=0))
    await manager.store.commit([PutObject(each) for each in (first, second, volume, receiver)])


@asynccontextmanager
async def injected(manager: Api, kind: Kind, recorder: AlertRecorder) -> AsyncIterator[None]:
    store = manager.store

    async def commit(changes: list[Any]) -> None:
        events = store.watch()
        await store.commit(changes)
        for change in (await anext(events)).changes:
            if type(change.object) in recorder.kinds:
                recorder.keys(change)

    faulty = INJECTIONS[kind](Shop(store.view()))
    originals = [store.view().get(type(each), each.id) for each in faulty]
    await commit([PutObject(each) for each in faulty])
    yield
    for each, original in zip(faulty, originals, strict=True):
        current = store.view().get(type(each), each.id)
        assert current is not None
        await commit([PutObject(replace(original, version=current.version)) if original else DeleteObject(current)])


async def read_status(manager: Api, **options: Any) -> Report:
    _, status = await manager.call("GET", PATH, **options)
    return {(each["Level"], each["Text"], each["Remedy"]) for each in status["Problems"]}


async def read_doctor(manager: Api) -> Report:
    """Return the doctor's findings without its advice and its test of the data path."""
    advice = {each.text for each in create_finder(manager.context, manager.store.view()).list_advice()}
    findings = (await manager.post(CLUSTER_CHECKUP_PATH, {}))["findings"]
    return {
        (each["level"], f"{each['node']}: {each['text']}".removeprefix(": "), each["next"])
        for each in findings
        if each["text"] not in advice and each["topic"] != DATA_PATH
    }


async def read_alerts(manager: Api, recorder: AlertRecorder) -> Report:
    """Run the recorder once, and return the receiver's unresolved alerts."""
    await recorder.sync("nodes")
    await recorder.sync("alerts")
    receiver = manager.store.view().get(Receiver, "ops")
    assert receiver is not None
    active = (alert for alert in receiver.alerts.values() if not alert.resolution)
    return {(alert.level, re.sub(r"^node (?=\w+: )", "", alert.text), alert.next) for alert in active}


@pytest.mark.parametrize("kind", LISTED_KINDS, ids=lambda kind: kind.name.lower())
async def test_all_reports_agree_and_clear_together(manager: Api, kind: Kind) -> None:
    assert kind in INJECTIONS, "add an injection for this kind to tests/harness/fault_injection.py"
    recorder = AlertRecorder(manager.context)
    assert await read_alerts(manager, recorder) == set()

    async with injected(manager, kind, recorder):
        alerts = await read_alerts(manager, recorder)
        status = await read_status(manager)
        findings = create_finder(manager.context, manager.store.view()).check_all()
        texts = tuple(finding.text for finding in findings if finding.kind is kind)
        reported = {(level, text, remedy) for level, text, remedy in status if text.endswith(texts)}

        assert reported
        assert await read_doctor(manager) == status
        assert alerts <= status
        assert bool(alerts & reported) == (kind.value.category is Category.FAULT)

        if kind.value.subject_type not in (SubjectType.NODE, SubjectType.CLUSTER):
            assert reported <= await read_status(manager, stack="shop") <= status
        outsider = forwarded_headers(Caller("bob", "deploy", ("blog",)))
        assert await read_status(manager, headers=outsider) == (reported if kind is Kind.FIREWALL else set())

    assert await read_status(manager) == set()
    assert await read_doctor(manager) == set()
    assert await read_alerts(manager, recorder) == set()


async def test_unavailable_store_is_reported_to_everyone(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(manager.store, "check_available", AsyncMock(side_effect=NoSpace("etcd is full")))
    async with injected(manager, Kind.MANAGERS, AlertRecorder(manager.context)):
        assert not any("one more failure" in text for _, text, _ in await read_status(manager))

    status = await read_status(manager)
    assert [(level, text) for level, text, _ in status] == [("error", "store unavailable: etcd is full")]
    assert await read_doctor(manager) == status
    assert await read_status(manager, stack="shop") == status
    assert await read_status(manager, headers=forwarded_headers(Caller("bob", "deploy", ("shop",)))) == status

    report = await manager.get(PATH, stack="shop", requests="1")
    assert (report["Level"], len(report["Services"])) == ("error", 1)
    assert "Requests" not in report
    assert (await manager.call("GET", PATH, stack="unknown"))[0] == 503


class ProbedNodes:
    """Responds to probes. The second node fails one check."""

    def __init__(self, manager: Api, monkeypatch: pytest.MonkeyPatch, topic: str) -> None:
        self._store = manager.store
        self.findings = [DoctorFinding(level=WARNING, topic=topic, text="a check failed", next="repair it")]
        self.probes = 0
        monkeypatch.setattr(manager.context.dispatcher, "check_node_network", self._report)

    async def _report(self, node_id: str, _: object) -> wire.NetworkReport:
        self.probes += 1
        now = self._store.view().now.timestamp()
        findings = self.findings if node_id == SECOND_NODE else []
        return wire.NetworkReport(id="", started_at=now, finished_at=now, findings=findings)


@pytest.mark.parametrize("topic", PROBED_TOPICS)
async def test_probed_faults_agree_and_clear_together(
    manager: Api, monkeypatch: pytest.MonkeyPatch, topic: str
) -> None:
    nodes = ProbedNodes(manager, monkeypatch, topic)
    expected = {(WARNING, f"{SECOND_NODE}: a check failed", "repair it")}
    assert await read_alerts(manager, AlertRecorder(manager.context)) == expected
    assert await read_doctor(manager) == expected

    nodes.probes = 0
    assert await read_status(manager) == expected
    assert nodes.probes == 0
    assert await read_status(manager, headers=forwarded_headers(Caller("bob", "deploy", ("blog",)))) == set()

    new_leader = AlertRecorder(manager.context)
    stored = [*manager.store.view().all(Node)]
    assert await read_alerts(manager, new_leader) == expected
    assert [*manager.store.view().all(Node)] == stored, "an unchanged result is not written"

    nodes.findings = []
    assert await read_doctor(manager) == set()
    assert await read_alerts(manager, new_leader) == set()
    assert await read_status(manager) == set()


async def test_probed_fault_does_not_outlast_the_polling(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    ProbedNodes(manager, monkeypatch, "disk")
    assert await read_alerts(manager, AlertRecorder(manager.context))
    await manager.store.commit([DeleteObject(each) for each in manager.store.view().all(Receiver)])
    assert await read_status(manager) == set()


@pytest.mark.parametrize(
    ("kind", "key"),
    [
        (Kind.TASKS, "services shop_web"),
        (Kind.DEPLOY, "deploys shop_web"),
        (Kind.CERTIFICATE, "web "),
        (Kind.CERTIFICATE_SECRET, "certificates secret missing"),
        (Kind.NODE_PROXY, "web second"),
        (Kind.VOLUME_BACKUP, "backups first"),
        (Kind.DATA_LOSS, "losses shop_data"),
        (Kind.REGISTRY_CREDENTIALS, "accounts "),
    ],
)
async def test_alerts_keep_the_keys_that_earlier_releases_stored(manager: Api, kind: Kind, key: str) -> None:
    async with injected(manager, kind, AlertRecorder(manager.context)):
        assert [*AlertTracker(manager.context).current_alerts()] == [key]


async def test_idle_poll_checks_a_constant_number_of_subjects(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await manager.store.commit([PutObject(Node(id=f"n{number}")) for number in range(200)])
    tracker = AlertTracker(manager.context)
    tracker.current_alerts()

    checked: list[object] = []
    monkeypatch.setattr(Finder, "check_subject", lambda _, subject: checked.append(subject))
    tracker.current_alerts()
    assert len(checked) == active_alerts.SWEEP_SIZE
