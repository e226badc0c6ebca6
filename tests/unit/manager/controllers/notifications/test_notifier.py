"""Tests how the leader detects alerts and delivers them to receivers."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace as changed

from common.errors import Unavailable
from common.model import Node, NodeDescription, Receiver, ReceiverSpec, Service, ServiceSpec, UpdateStatus
from common.model.node import NodeStatus
from common.protocol import wire
from common.protocol.checkup import ERROR, WARNING, Finding
from manager.controllers.notifications import notifier
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.destination import Destination
from manager.controllers.notifications.formatting import Notification
from manager.controllers.notifications.notifier import MIN_RETRY_DELAY, Notifier
from manager.store.base import Delete, View
from tests.harness.manager import Manager, manager
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually

DISK = Finding(level=WARNING, topic="disk", text="only 3 % is free")
NODES = [
    Node(id=id, description=NodeDescription(hostname=id), status=NodeStatus(state=state))
    for id, state in (("n1", "ready"), ("n2", "down"), ("old", "ready"))
]


class FakeDispatcher:
    """A fake dispatcher: n1 returns a full doctor report, and other nodes return only a network report."""

    def __init__(self) -> None:
        self.findings = [Finding(level=ERROR, topic="clock", text="late"), DISK]

    async def check_node_network(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        if node_id != "n1":
            return wire.NetworkReport(id="")
        return wire.NetworkReport(id="", findings=self.findings, finished_at=1.0)


class FakeSender:
    def __init__(self) -> None:
        self.sent: list[Notification] = []
        self.unreachable = False

    async def __call__(self, form: str, target: Destination, message: Notification) -> str:
        if self.unreachable:
            raise Unavailable("timed out")
        self.sent.append(message)
        return "ok"


def context(server: Manager) -> Any:
    nodes: Any = FakeDispatcher()
    return replace(server.context, dispatcher=nodes)


async def test_alerts_track_service_and_node_changes() -> None:
    paused = UpdateStatus(state="paused", message="update paused due to failure")
    async with manager() as server:
        await server.put(*NODES, Service(id="s", spec=ServiceSpec(name="web"), update_status=paused))
        tracker = AlertTracker(context(server))
        async with background_tasks(tracker.watch_store(), tracker.poll_nodes()):
            await eventually(lambda: "disk n1" in tracker.current_alerts())
            alerts = tracker.current_alerts()
            assert {*alerts} == {"services web", "nodes n2", "disk n1", "quorum "}
            assert alerts["services web"].text.endswith(paused.message)
            assert alerts["disk n1"].text == "node n1: only 3 % is free"
            assert tracker.reporting_nodes() == {"n1"}
            service = server.store.view().get(Service, "s")
            assert service is not None
            await server.store.commit([Delete(service)])
            await eventually(lambda: "services web" not in tracker.current_alerts())


async def test_notification_is_retried_and_not_repeated_by_a_new_leader() -> None:
    async with manager() as server:
        sealed = server.context.vault.seal("r", msgpack.encode(Destination(address="https://a/")))
        spec = ReceiverSpec(name="ops", form="webhook", after=0, topics=["nodes"])
        await server.put(NODES[1], Receiver(id="r", spec=spec, sealed=sealed))
        sender, now = FakeSender(), [0.0]
        sender.unreachable = True

        def receiver() -> Receiver:
            (stored,) = server.store.view().all(Receiver)
            return stored

        async with background_tasks(Notifier(context(server), sender, lambda: now[0]).run()):
            await eventually(lambda: receiver().error == "timed out")
            sender.unreachable = False
            now[0] += MIN_RETRY_DELAY
            await eventually(lambda: receiver().error == "")
        assert [message.title for message in sender.sent] == ["Shoal: node n2: this node is down"]
        async with background_tasks(Notifier(context(server), sender, lambda: now[0]).run()):  # a new leader
            await server.put(changed(server.node("n2"), status=NodeStatus(state="ready")))
            await eventually(lambda: not receiver().alerts)
        assert [message.title for message in sender.sent[1:]] == ["Shoal: node n2: back online"]


async def test_notifier_is_idle_until_a_receiver_exists(monkeypatch: pytest.MonkeyPatch) -> None:
    async with manager() as server:
        view, view_calls, sender = server.store.view, [0], FakeSender()

        def counting_view() -> View:
            view_calls[0] += 1
            return view()

        monkeypatch.setattr(server.store, "view", counting_view)
        monkeypatch.setattr(notifier, "POLL_INTERVAL", 0.0)
        async with background_tasks(Notifier(context(server), sender).run()):
            for _ in range(100):
                await asyncio.sleep(0)
            assert view_calls == [1]
            sealed = server.context.vault.seal("r", msgpack.encode(Destination(address="https://a/")))
            spec = ReceiverSpec(name="ops", form="webhook", after=0, topics=["nodes"])
            await server.put(NODES[1], Receiver(id="r", spec=spec, sealed=sealed))
            await eventually(lambda: bool(sender.sent))
