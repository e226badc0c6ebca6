"""Simulates the load of three nodes, minute by minute, from their readings and request logs to a receiver's notifications.

The summaries, the request counters, the managers' usage history, the store and the leader's controllers are real.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import (
    Node,
    NodeDescription,
    Receiver,
    ReceiverSpec,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    WebRoute,
)
from common.model.node import NodeStatus
from common.model.preview import PreviewGroup, PreviewGroupSpec
from common.protocol.wire import USAGE_INTERVAL, ResourceLoad, RouteSample, Usage
from common.web.request_history import add_route_samples
from manager.context import Context
from manager.controllers.load.controller import LoadController
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.destination import NotificationDestination
from manager.controllers.notifications.formatting import Notification
from manager.controllers.notifications.notifier import AlertNotifier, AlertRecorder
from manager.controllers.runner import ONLY_KEY
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.usage.points import UsagePoint, resample_points
from manager.dispatcher.usage.recorder import UsageRecorder
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks
from worker.agent.status.load.summary import LoadReading, Workload, WorkloadReading, summarize_load
from worker.proxy.history.counters import RouteRequestCounters
from worker.proxy.log_records import RequestRecord
from worker.runtime.cgroup_stats import read_process_memory
from worker.runtime.cgroups import Cgroup, CgroupHierarchies

START = datetime(2027, 1, 4, tzinfo=UTC)
HOUR = 60  # all durations are in minutes
DAY = 24 * HOUR
CAPACITY = 10**9  # of a node's memory, and of its CPU time in each minute
SHOP, WIKI, PREVIEW = "shop.internal", "wiki.internal", "7.pr.internal"
NODE_NAMES = ("node1", "node2", "node3")
SERVICES = {"shop_web": SHOP, "shop_db": "", "wiki_web": WIKI, "pr-7_web": PREVIEW}  # with their routes

WEB = Workload("service shop_web", "shop_web", CAPACITY // 2)
DATABASE = Workload("service shop_db", "shop_db", CAPACITY // 4)
PREVIEW_TASK = Workload("service pr-7_web", "pr-7_web", CAPACITY // 8, is_expendable=True)
BUILD = Workload("a build", is_expendable=True)


@dataclass
class Minute:
    """Describes one minute of one node. Usage is in shares of the node's capacity, and `requests` has totals and failures."""

    cpu: dict[Workload, float] = field(default_factory=dict)
    memory: dict[Workload, float] = field(default_factory=dict)
    host_cpu: float = 0.03
    proxy: float = 0.02
    requests: dict[str, tuple[int, int]] = field(default_factory=dict)


class SimulatedNode:
    """Reports once per interval, in the minute `offset`, as worker/agent/status/usage.py does."""

    def __init__(self, name: str, offset: int) -> None:
        self.name = name
        self.is_silent = False
        self._offset = offset
        self._readings: list[LoadReading] = []
        self._cpu: dict[Workload, int] = defaultdict(int)
        self._busy = 0
        self._successes: dict[int, dict[str, RouteSample]] = defaultdict(dict)  # collected when their interval ends

        processes: Any = SimpleNamespace(pid=0, read_json_table=lambda _: {})
        self._counters = RouteRequestCounters(processes)
        self.set_maintenance("")

    def set_maintenance(self, closed: str) -> None:
        routes = (WebRoute(host=host, port=80, maintenance=host == closed) for host in (SHOP, WIKI, PREVIEW))
        sites: Any = [SimpleNamespace(name=route.host, route=route) for route in routes]
        self._counters.set_sites(sites)

    def restart_daemon(self) -> None:
        self._readings.clear()

    def run_minute(self, now: int, minute: Minute) -> Usage | None:
        at = now // USAGE_INTERVAL * USAGE_INTERVAL
        self._count_requests(now, at, minute)
        self._readings.append(self._read(now, minute))
        if len(self._readings) == 1:
            return Usage(at=at, node=(0.0, 0, 0))
        if now - at != self._offset * 60:
            return None

        history = self._counters.take_unreported()
        for interval in [each for each in self._successes if each < at]:
            add_route_samples(history.setdefault(interval, {}), self._successes.pop(interval))
        load = summarize_load(self._readings)
        del self._readings[:-1]
        return Usage(at=at, node=(0.0, 0, 0), history=history, load=load)

    def _count_requests(self, now: int, at: int, minute: Minute) -> None:
        for route, (total, failed) in minute.requests.items():
            add_route_samples(self._successes[at], {route: RouteSample(total - failed)})
            record = RequestRecord(
                now, "", 503, 0, 0.1, route, "web.1", "", "GET", route, "/", "--", "", is_draining=True
            )
            for _ in range(failed):
                self._counters.observe(record)

    def _read(self, now: int, minute: Minute) -> LoadReading:
        demand = sum(minute.cpu.values()) + minute.host_cpu
        for workload, share in minute.cpu.items():
            self._cpu[workload] += int(CAPACITY * share / max(demand, 1.0))
        self._busy += int(CAPACITY * min(demand, 1.0))

        workloads = {
            each.name: WorkloadReading(each, self._cpu[each], int(CAPACITY * minute.memory.get(each, 0.0)))
            for each in (*minute.cpu, *minute.memory)
        }
        memory = int(CAPACITY * min(0.1 + sum(minute.memory.values()), 1.0))
        proxy = ResourceLoad(minute.proxy, f"route {SHOP}")
        return LoadReading(now, self._busy, now // 60 * CAPACITY, memory, CAPACITY, workloads, proxy)


Event = Callable[[str, Minute], None]  # changes a minute of the node with this name


class LoadWorld:
    """Runs a busy shop, a quiet wiki and a preview. Each node reports to its own manager, and `unreachable` managers do not respond."""

    def __init__(self, store: StateStore, directory: Path, seed: int) -> None:
        self.store = store
        self._loop = asyncio.get_running_loop()
        self.random = random.Random(seed)
        self.nodes = [SimulatedNode(name, self.random.randint(1, 4)) for name in NODE_NAMES]
        self.managers = {name: UsageRecorder(directory / name, self._read_clock) for name in NODE_NAMES}
        self.unreachable: set[str] = set()
        self.notifications: list[Notification] = []
        self.context = Context(
            store, Dispatcher(store), Vault(bytes(32)), StandaloneConsensusGroup("node1"), "node1", []
        )
        self._database_memory = _read_memory_with_full_page_cache(directory) / CAPACITY
        self.change_leader()

    @property
    def fired(self) -> list[str]:
        return [alert.subject for notification in self.notifications for alert in notification.faults]

    @property
    def recovered(self) -> list[str]:
        return [alert.subject for notification in self.notifications for alert in notification.healed]

    def change_leader(self) -> None:
        self._controller = LoadController(self.store, self._query_usage)
        self._recorder = AlertRecorder(self.context)
        self._notifier = AlertNotifier(self.context, self._send)

    async def update_service(self, name: str, **fields: Any) -> None:
        service = self.store.view().get(Service, name)
        assert service is not None
        await self.store.commit([PutObject(replace(service, **fields))])

    async def set_maintenance(self, is_on: bool) -> None:
        await self.update_service("shop_web", maintenance=is_on)
        for node in self.nodes:
            node.set_maintenance(SHOP if is_on else "")

    async def run(self, minutes: int, *events: Event, poll_every: int = 1) -> None:
        """Run ordinary traffic, changed by the events. The leader polls every `poll_every` minutes."""
        for _ in range(minutes):
            await asyncio.sleep(60)
            now = round(self._read_clock())
            for node in self.nodes:
                minute = self._plan_minute(now)
                for event in events:
                    event(node.name, minute)
                report = node.run_minute(now, minute)
                if report and not node.is_silent:
                    self.managers[node.name].add_report(node.name, report)
            if now // 60 % poll_every == 0:
                await self._poll()

    def _plan_minute(self, now: int) -> Minute:
        """Return an ordinary minute. At the daily peak, a node averages 72% of its CPU, and single minutes reach 95%."""
        traffic = 0.55 - 0.45 * math.cos(2 * math.pi * now / (DAY * 60))
        requests = int(300 * traffic)
        visits = self.random.randint(0, 5)
        return Minute(
            cpu={WEB: traffic * self.random.uniform(0.35, 0.8), DATABASE: 0.12 * traffic},
            memory={WEB: 0.2 + 0.2 * traffic, DATABASE: self._database_memory},
            proxy=0.7 * traffic,
            requests={
                SHOP: (requests, round(requests * self.random.uniform(0, 0.02))),
                WIKI: (visits, min(visits, self.random.random() < 0.15)),
            },
        )

    async def _poll(self) -> None:
        await self._controller.sync(ONLY_KEY)
        await self._recorder.sync("alerts")
        await self._notifier.sync("ops")

    async def _query_usage(self, since: int, step: int, keys: frozenset[str]) -> tuple[list[UsagePoint], list[str]]:
        recorders = [recorder for name, recorder in self.managers.items() if name not in self.unreachable]
        points = [point for recorder in recorders for point in await recorder.read(since, step, keys)]
        return resample_points(points, step), sorted(self.unreachable)

    async def _send(self, form: str, destination: NotificationDestination, notification: Notification) -> str:
        self.notifications.append(notification)
        return "ok"

    def _read_clock(self) -> float:
        return START.timestamp() + self._loop.time()


def _read_memory_with_full_page_cache(directory: Path) -> int:
    used = DATABASE.memory_limit // 4
    (directory / "memory.stat").write_text(f"anon {used}\nshmem {used}\nfile {3 * used}\nactive_file {2 * used}\n")
    return read_process_memory(Cgroup("/", CgroupHierarchies({}, directory)))


def _build_objects(vault: Vault) -> list[Any]:
    sealed = vault.seal("ops", msgpack.encode(NotificationDestination(address="https://hooks.internal/")))
    objects: list[Any] = [
        Receiver(id="ops", spec=ReceiverSpec(name="ops", form="webhook"), sealed=sealed),
        PreviewGroup(id="pr", spec=PreviewGroupSpec(name="pr")),
    ]
    ready = NodeStatus(state="ready")
    objects += (Node(id=name, description=NodeDescription(hostname=name), status=ready) for name in NODE_NAMES)
    for name, host in SERVICES.items():
        routes = [WebRoute(host=host, port=80)] if host else []
        spec = ServiceSpec(name=name, labels={STACK_LABEL: name.partition("_")[0]}, web=routes)
        running = TaskStatus(state=TaskState.RUNNING, timestamp=START - timedelta(days=1))
        objects.append(Service(id=name, spec=spec))
        objects.append(
            Task(id=name, service_id=name, slot=1, node_id="node1", desired_state=TaskState.RUNNING, status=running)
        )
    return objects


@asynccontextmanager
async def open_load_world(directory: Path, seed: int) -> AsyncIterator[LoadWorld]:
    """Start the world at midnight. It needs a VirtualTimeLoop."""
    clock = asyncio.get_running_loop().time
    async with open_store(InMemoryConsensusLog(), lambda: START + timedelta(seconds=clock())) as store:
        world = LoadWorld(store, directory, seed)
        await store.commit([PutObject(each) for each in _build_objects(world.context.vault)])
        async with background_tasks(*(recorder.run() for recorder in world.managers.values())):
            yield world
