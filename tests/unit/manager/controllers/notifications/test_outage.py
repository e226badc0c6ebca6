"""Tests, in virtual time, the alert about an unavailable store and the heartbeats for an outside monitor."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from msgspec import msgpack

from common.errors import NoSpace, ShoalError, Unavailable
from common.model import SECOND, Cluster, Node, NodeDescription, Receiver, ReceiverSpec
from common.model.node import ClusterSpec
from common.upgrade_lease import LEASE_LABEL
from manager.context import Context
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import Notification
from manager.controllers.notifications.heartbeats import HeartbeatSender
from manager.controllers.notifications.outage import OutageNotifier
from manager.controllers.notifications.outage_peers import OutageReport
from manager.controllers.runner import run_controllers
from manager.dispatcher.dispatcher import Dispatcher
from manager.findings.finding import Kind
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.findings import list_findings
from tests.harness.virtual_time import VirtualTimeLoop, run

VAULT = Vault(bytes(32))
NO_LEADER = Unavailable("no leader")
HOUR = 3600


class ManagerStore:
    """Gives one manager the shared state, and an error of its own."""

    def __init__(self, store: StateStore) -> None:
        self._store = store
        self.error: ShoalError | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    async def check_available(self, timeout: float) -> None:
        if self.error:
            await asyncio.sleep(timeout)
        if self.error:
            raise self.error


class Managers:
    def __init__(self, store: StateStore, directory: Path) -> None:
        self.store = store
        self.stores = {name: ManagerStore(store) for name in ("m1", "m2", "m3")}
        self.sent: list[Notification] = []
        self.without_internet = set[str]()
        self.isolated = set[str]()
        self._directory = directory
        self._running: dict[str, tuple[OutageNotifier, asyncio.Task[None]]] = {}

    def context(self, name: str) -> Context:
        store: Any = self.stores[name]
        group = StandaloneConsensusGroup(name)
        group.votes = True
        return Context(store, Dispatcher(self.store), VAULT, group, name, [])

    async def add_receiver(self, **spec: Any) -> None:
        sealed = VAULT.seal("r", msgpack.encode(NotificationDestination(address="https://monitor.test/")))
        await self.store.commit([PutObject(Receiver(id="r", spec=ReceiverSpec(name="ops", **spec), sealed=sealed))])

    def start(self, *names: str) -> None:
        for name in names:
            notifier = OutageNotifier(self.context(name), self._send, self._querier(name), self._directory / name)
            self._running[name] = notifier, asyncio.create_task(notifier.run())

    async def stop(self, *names: str) -> None:
        for name in names or [*self._running]:
            _, task = self._running.pop(name)
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task

    async def run_for(self, seconds: float, error: ShoalError | None = None) -> None:
        for store in self.stores.values():
            store.error = error
        await asyncio.sleep(seconds)

    def _querier(self, caller: str) -> Callable[[], Awaitable[list[OutageReport]]]:
        async def query() -> list[OutageReport]:
            await asyncio.sleep(random.uniform(0, 2))
            others = [name for name in self._running if name != caller and not self.isolated & {name, caller}]
            reports = [self._running[name][0].report() for name in others]
            await asyncio.sleep(random.uniform(0, 3))
            return reports

        return query

    async def _send(self, form: str, target: NotificationDestination, message: Notification) -> str:
        await asyncio.sleep(random.uniform(0, 15))
        if message.node in self.without_internet:
            raise Unavailable("timed out")
        self.sent.append(message)
        return "ok"

    @property
    def types(self) -> list[str]:
        return [message.type for message in self.sent]


def simulate(directory: Path, scenario: Callable[[Managers], Awaitable[None]], seed: int = 0, **spec: Any) -> None:
    """Run the scenario after three managers have worked for a minute."""

    async def main(_: VirtualTimeLoop) -> None:
        async with open_store(InMemoryConsensusLog()) as store:
            managers = Managers(store, directory)
            nodes = [Node(id=name, description=NodeDescription(hostname=name)) for name in managers.stores]
            await store.commit([PutObject(node) for node in nodes])
            await managers.add_receiver(**{"form": "webhook", **spec})
            managers.start(*managers.stores)
            await managers.run_for(60)
            await scenario(managers)
            await managers.stop()

    random.seed(seed)
    run(main)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize(("error", "text"), [(NO_LEADER, "lost their quorum"), (NoSpace("etcd is full"), "is full")])
def test_each_outage_causes_one_alert_and_one_resolution(
    tmp_path: Path, seed: int, error: ShoalError, text: str
) -> None:
    async def scenario(managers: Managers) -> None:
        for count in (1, 2):
            await managers.run_for(240, error)
            assert managers.types.count("fault") == count
            await managers.run_for(30)  # too short to end the outage
            await managers.run_for(HOUR / 4, error)
            await managers.run_for(120)
        assert managers.types == ["fault", "healed"] * 2
        assert text in managers.sent[0].text

    simulate(tmp_path, scenario, seed)


def test_elections_cause_no_alert(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        for _ in range(20):
            await managers.run_for(30, NO_LEADER)
            await managers.run_for(30)
        assert managers.sent == []

    simulate(tmp_path, scenario, after=0)


def test_manager_that_starts_before_its_peers_waits_and_never_repeats_its_alert(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        await managers.stop()
        managers.start("m1")
        await managers.run_for(550, NO_LEADER)
        assert managers.types == []
        await managers.run_for(150, NO_LEADER)
        assert managers.types == ["fault"]

        await managers.stop()
        managers.start("m1")
        await managers.run_for(HOUR, NO_LEADER)
        await managers.run_for(120)
        assert managers.types == ["fault", "healed"]

    simulate(tmp_path, scenario)


def test_outage_that_begins_during_an_upgrade_is_reported_only_if_it_lasts(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        labels = {LEASE_LABEL: f"{managers.store.view().now.isoformat()} laptop"}
        await managers.store.commit([PutObject(Cluster(id="c", spec=ClusterSpec(labels=labels)))])
        await managers.run_for(550, NO_LEADER)
        assert managers.types == []
        await managers.run_for(250, NO_LEADER)
        assert managers.types == ["fault"]

    simulate(tmp_path, scenario)


def test_manager_alerts_about_its_own_failure_only_if_it_reaches_no_working_one(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        managers.stores["m3"].error = NO_LEADER
        await asyncio.sleep(HOUR)
        assert managers.sent == []
        managers.isolated.add("m3")
        await asyncio.sleep(HOUR)
        (alert,) = managers.sent
        assert "unless manager m3 is only cut off" in alert.title

    simulate(tmp_path, scenario)


def test_manager_that_can_reach_the_receiver_sends_the_alert(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        managers.without_internet = {"m1", "m2"}
        await managers.run_for(600, NO_LEADER)
        assert [message.node for message in managers.sent] == ["m3"]

    simulate(tmp_path, scenario)


@pytest.mark.parametrize(
    "spec", [{"topics": ["nodes"]}, {"stacks": ["shop"]}, {"form": "heartbeat"}, {"after": 2 * HOUR * SECOND}]
)
def test_alert_respects_the_settings_of_the_receiver(tmp_path: Path, spec: dict[str, Any]) -> None:
    async def scenario(managers: Managers) -> None:
        await managers.run_for(HOUR, NO_LEADER)
        assert managers.sent == []

    simulate(tmp_path, scenario, **spec)


def test_rehearsal_sends_no_alert(tmp_path: Path) -> None:
    async def scenario(managers: Managers) -> None:
        await managers.store.commit([PutObject(Cluster(id="c", is_rehearsal=True))])
        await managers.run_for(HOUR, NO_LEADER)
        assert managers.sent == []

    simulate(tmp_path, scenario)


def test_heartbeat_is_sent_every_minute_while_the_store_works(tmp_path: Path) -> None:
    calls: list[float] = []
    errors: list[Unavailable] = []

    async def send(_: NotificationDestination) -> str:
        await asyncio.sleep(1)
        if errors:
            raise errors[0]
        calls.append(asyncio.get_running_loop().time())
        return "ok"

    async def scenario(managers: Managers) -> None:
        store = managers.store
        stored = store.view().get(Receiver, "r")
        leader = asyncio.create_task(run_controllers(store, lambda: [HeartbeatSender(managers.context("m1"), send)]))
        await managers.run_for(290)
        assert [round(call - calls[0]) for call in calls] == [0, 60, 120, 180, 240]
        assert store.view().get(Receiver, "r") == stored, "a successful call writes nothing"

        await managers.run_for(600, NoSpace("etcd is full"))
        errors.append(Unavailable("404 Not Found"))
        await managers.run_for(60)
        assert len(calls) == 5
        (finding,) = list_findings(store.view(), Kind.RECEIVER)
        assert finding.text.endswith("404 Not Found")

        errors.clear()
        await managers.run_for(70)
        assert list_findings(store.view(), Kind.RECEIVER) == []
        leader.cancel()

    simulate(tmp_path, scenario, form="heartbeat")
