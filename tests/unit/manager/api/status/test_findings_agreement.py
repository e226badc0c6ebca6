"""Injects each kind of fault, and checks that status, doctor and notifications report it alike and clear together.

The dashboard shows the response of the status endpoint unchanged, which tests/dashboard/test_cluster.py checks.
"""

from unittest.mock import AsyncMock

import pytest

from common.auth.caller import Caller
from common.errors import NoSpace
from common.model import Node, Receiver
from common.protocol import wire
from common.protocol.checkup import WARNING, DoctorFinding, select_failed_checks
from manager.api.status.status import PATH
from manager.controllers.notifications import active_alerts
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.notifier import AlertRecorder
from manager.findings.finder import Finder, create_finder
from manager.findings.finding import Category, Kind, SubjectType
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import forwarded_headers
from tests.harness.fault_injection import INJECTIONS, SECOND_NODE, changed
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.finding_reports import (
    LISTED_KINDS,
    healthy_shop,  # noqa: F401
    injected,
    read_alerts,
    read_doctor,
    read_status,
)

PROBED_TOPICS = [kind.value.doctor_topic for kind in Kind if kind.value.category is Category.PROBE]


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
    monkeypatch.setattr(Finder, "check_subject", lambda _, subject: checked.append(subject) or [])
    tracker.current_alerts()
    assert len(checked) == active_alerts.SWEEP_SIZE


@pytest.mark.parametrize("topic", PROBED_TOPICS)
async def test_reported_checks_need_neither_a_receiver_nor_a_poll(
    manager: Api, monkeypatch: pytest.MonkeyPatch, topic: str
) -> None:
    nodes = ProbedNodes(manager, monkeypatch, topic)
    expected = {(WARNING, f"{SECOND_NODE}: a check failed", "repair it")}
    recorder = AlertRecorder(manager.context)

    async def report(findings: list[DoctorFinding]) -> None:
        for node in [*manager.store.view().all(Node)]:
            failures = [*select_failed_checks(findings)] if node.id == SECOND_NODE else []
            await manager.store.commit([PutObject(changed(node, description__failed_checks=failures))])

    await report(nodes.findings)
    assert await read_alerts(manager, recorder) == expected
    await report([])
    assert await read_alerts(manager, recorder) == set()

    await manager.store.commit([DeleteObject(each) for each in manager.store.view().all(Receiver)])
    await report(nodes.findings)
    assert await read_status(manager) == expected
    assert await read_status(manager, headers=forwarded_headers(Caller("bob", "deploy", ("blog",)))) == set()
    assert nodes.probes == 0
    assert await read_doctor(manager) == expected
    assert "a check failed" not in str(await manager.get("/nodes"))
