"""Injects findings into a healthy stack, and reads them from the status, the doctor and the alerts."""

import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node, Receiver, ReceiverSpec, Task, TaskState, TaskStatus
from common.protocol import wire
from common.protocol.checkup import CLUSTER_CHECKUP_PATH
from manager.api.data_path.findings import DATA_PATH
from manager.api.status.status import PATH
from manager.api.web import web_doctor
from manager.controllers.notifications.notifier import AlertRecorder
from manager.findings.finder import create_finder
from manager.findings.finding import Category, Kind
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.harness.fault_injection import HOST, INJECTIONS, SECOND_NODE, Shop, changed
from tests.unit.manager.api.api import NODE, Api

Report = set[tuple[str, str, str]]  # levels, texts and remedies
LISTED_KINDS = [kind for kind in Kind if kind.value.category in (Category.FAULT, Category.PROGRESS)]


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
    nodes = [changed(node, description__failed_checks=[]) for node in (first, second)]
    receiver = Receiver(id="ops", spec=ReceiverSpec(name="ops", after=0))
    await manager.store.commit([PutObject(each) for each in (*nodes, receiver)])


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
    await recorder.sync("routes")
    await recorder.sync("alerts")
    receiver = manager.store.view().get(Receiver, "ops")
    assert receiver is not None
    active = (alert for alert in receiver.alerts.values() if not alert.resolution)
    return {(alert.level, re.sub(r"^node (?=\w+: )", "", alert.text), alert.next) for alert in active}
