"""Tests how the leader detects alerts and delivers them to receivers."""

import asyncio
from collections.abc import Coroutine, Sequence
from datetime import timedelta
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace as changed

from common.compose.names import STACK_LABEL
from common.errors import NoSpace, Unavailable
from common.model import (
    Node,
    NodeDescription,
    Receiver,
    ReceiverSpec,
    Service,
    ServiceSpec,
    Token,
    UpdateStatus,
    User,
    UserSpec,
)
from common.model.node import NodeStatus
from common.model.variables import VariablesUpdate
from common.protocol.checkup import WARNING, DoctorFinding, select_failed_checks
from manager.controllers.notifications import notifier
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import Notification
from manager.controllers.notifications.notifier import AlertNotifier, AlertRecorder
from manager.controllers.runner import run_controllers
from manager.stacks.variables.variables import read_variable_set, store_variable_set, update_variables
from manager.store.base import Change, DeleteObject, StoreView
from tests.harness.manager import Manager, manager
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually

FAILED_CHECKS = [*select_failed_checks([DoctorFinding(level=WARNING, topic="disk", text="only 3 % is free")])]
NODES = [
    Node(
        id="n1",
        description=NodeDescription(hostname="n1", failed_checks=FAILED_CHECKS),
        status=NodeStatus(state="ready"),
    ),
    Node(id="n2", description=NodeDescription(hostname="n2"), status=NodeStatus(state="down")),
]


class FakeSender:
    def __init__(self) -> None:
        self.sent: list[Notification] = []
        self.unreachable = False

    async def __call__(self, form: str, target: NotificationDestination, message: Notification) -> str:
        if self.unreachable:
            raise Unavailable("timed out")
        self.sent.append(message)
        return "ok"


async def test_alerts_track_service_and_node_changes() -> None:
    paused = UpdateStatus(state="paused", message="update paused due to failure")
    async with manager() as server:
        await server.put(*NODES, Service(id="s", spec=ServiceSpec(name="web"), update_status=paused))
        tracker = AlertTracker(server.context)
        alerts = tracker.current_alerts()
        assert {*alerts} == {"services web", "nodes n2", "disk n1"}
        assert alerts["services web"].text.endswith(paused.message)
        assert alerts["disk n1"].text == "node n1: only 3 % is free"
        service = server.store.view().get(Service, "s")
        assert service is not None
        await server.store.commit([DeleteObject(service)])
        assert "services web" not in tracker.current_alerts()


async def test_each_expiring_credential_has_an_alert_until_it_is_replaced() -> None:
    async with manager() as server:
        now = server.store.view().now

        def token(digest: bytes, age: float, left: float, kind: str = "token") -> Token:
            return Token(digest=digest, kind=kind, created_at=now - timedelta(age), expires_at=now + timedelta(left))

        ignored = [token(b"c", 10, 355), token(b"d", 0.9, 0.1), token(b"e", 27, 0.1, "dashboard"), token(b"f", 99, -8)]
        await server.put(
            User(id="u", spec=UserSpec(name="ci"), tokens=[token(b"a", 27, 3), token(b"b", 30, -1), *ignored])
        )
        tracker = AlertTracker(server.context)
        texts = sorted(alert.text for alert in tracker.current_alerts().values())
        assert texts == ["token 61 of user ci expires in 3 days", "token 62 of user ci has expired"]

        await server.put(changed(server.store.view().get(User, "u"), tokens=ignored))
        assert not tracker.current_alerts()


def run_notifier(server: Manager, sender: FakeSender) -> Coroutine[Any, Any, None]:
    return run_controllers(server.store, lambda: [AlertRecorder(server.context), AlertNotifier(server.context, sender)])


async def add_receiver(server: Manager, topic: str) -> None:
    sealed = server.context.vault.seal("r", msgpack.encode(NotificationDestination(address="https://a/")))
    spec = ReceiverSpec(name="ops", form="webhook", after=0, topics=[topic])
    await server.put(NODES[1], Receiver(id="r", spec=spec, sealed=sealed))


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notifier, "POLL_INTERVAL", 0.01)
    monkeypatch.setattr(AlertNotifier, "retry_delays", (0.01, 0.01))


async def test_service_that_fails_later_is_notified() -> None:
    async with manager() as server:
        sender = FakeSender()
        await add_receiver(server, "services")
        async with background_tasks(run_notifier(server, sender)):
            for count, name in enumerate(("web", "db"), 1):
                await server.put(
                    Service(id=name, spec=ServiceSpec(name=name), update_status=UpdateStatus(state="paused"))
                )
                await eventually(lambda count=count: len(sender.sent) == count)  # type: ignore[misc]


async def test_stored_value_in_an_error_is_masked() -> None:
    async with manager() as server:
        sender = FakeSender()
        await add_receiver(server, "services")
        view = server.store.view()
        update = VariablesUpdate(values={"USER": "stored-value"})
        variables = update_variables("shop", read_variable_set(view, "shop", server.context.vault), update)
        await server.store.commit(store_variable_set(view, "shop", variables, server.context.vault, "root"))
        paused = UpdateStatus(state="paused", message="no user stored-value in the image")
        spec = ServiceSpec(name="shop_web", labels={STACK_LABEL: "shop"})
        await server.put(Service(id="web", spec=spec, update_status=paused))

        async with background_tasks(run_notifier(server, sender)):
            await eventually(lambda: sender.sent)
        assert "no user *** in the image" in sender.sent[0].text
        assert "stored-value" not in str(sender.sent)


async def test_failure_to_record_a_delivery_does_not_resend_it(monkeypatch: pytest.MonkeyPatch) -> None:
    async with manager() as server:
        sender, commit, failures = FakeSender(), server.store.commit, [NoSpace("the disk is full")] * 4

        async def commit_unless_full(changes: Sequence[Change], **options: Any) -> int:
            if sender.sent and failures:
                raise failures.pop()
            return await commit(changes, **options)

        await add_receiver(server, "nodes")
        monkeypatch.setattr(server.store, "commit", commit_unless_full)
        async with background_tasks(run_notifier(server, sender)):
            await eventually(
                lambda: any(a.notified for r in server.store.view().all(Receiver) for a in r.alerts.values())
            )
        assert (len(sender.sent), failures) == (1, [])


async def test_notification_is_retried_and_not_repeated_by_a_new_leader() -> None:
    async with manager() as server:
        await add_receiver(server, "nodes")
        sender = FakeSender()
        sender.unreachable = True

        def receiver() -> Receiver:
            (stored,) = server.store.view().all(Receiver)
            return stored

        async with background_tasks(run_notifier(server, sender)):
            await eventually(lambda: receiver().error == "timed out")
            sender.unreachable = False
            await eventually(lambda: receiver().error == "")
        assert [message.title for message in sender.sent] == ["Shoal: node n2: this node is down"]
        assert receiver().last_success_at >= receiver().created_at
        async with background_tasks(run_notifier(server, sender)):  # a new leader
            await server.put(changed(server.node("n2"), status=NodeStatus(state="ready")))
            await eventually(lambda: not receiver().alerts)
        assert [message.title for message in sender.sent[1:]] == ["Shoal: node n2: back online"]


async def test_notifier_is_idle_until_a_receiver_exists(monkeypatch: pytest.MonkeyPatch) -> None:
    async with manager() as server:
        view, view_calls, sender = server.store.view, [0], FakeSender()

        def counting_view() -> StoreView:
            view_calls[0] += 1
            return view()

        monkeypatch.setattr(server.store, "view", counting_view)
        monkeypatch.setattr(notifier, "POLL_INTERVAL", 0.0)
        async with background_tasks(run_notifier(server, sender)):
            counts = []
            for _ in range(200):
                await asyncio.sleep(0)
                counts.append(view_calls[0])
            assert counts[100] == counts[-1]
            await add_receiver(server, "nodes")
            await eventually(lambda: bool(sender.sent))
