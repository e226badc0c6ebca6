"""What a manager is measured by: what counts as things happen, and the answer to a scrape."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from aiohttp import web

from common.metrics import CONTENT_TYPE, Histogram, Page
from common.model import (
    Cluster,
    Config,
    Network,
    Node,
    RegistryAccount,
    Secret,
    Service,
    Task,
    TaskState,
    VolumeHome,
    WebCertificate,
)
from manager.autoscale.asking import followed
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.base import Loop, Wake
from manager.loops.driver import Driver
from manager.members import Group
from manager.scheduler.copies import has_current
from manager.state.lookup import node_name
from manager.state.runs import COMPLETE, failure_of_runs
from manager.state.slots import is_job
from manager.state.tally import Tally, tally
from manager.state.trials import asked
from manager.store.base import Change, Store, Stored, View

if TYPE_CHECKING:
    from manager.raft.numbers import Numbers
    from manager.raft.peers.peers import Counts

PATH = "/shoal/v1/metrics"
# Told also where there are none: no alert would fire at what is missing.
NODES = {"ready": 0, "down": 0}
MANAGERS = {"reachable": 0, "unreachable": 0}
KINDS: tuple[type[Stored], ...] = (Node, Service, Task, Network, Secret, Config)
_TASKS: tuple[tuple[str, str, Callable[[Tally], int]], ...] = (
    ("wanted", "Tasks that should run", lambda now: now.wanted - now.done),
    ("running", "Tasks that run", lambda now: now.running),
    ("healthy", "Running tasks whose health check, if any, does not fail", lambda now: now.healthy),
)


class Timed:
    """A loop whose work is timed, key by key: loops and queue know no clock."""

    def __init__(self, loop: Loop, spent: Histogram) -> None:
        self._loop = loop
        self._spent = spent
        self.name, self.serial, self.kinds = loop.name, loop.serial, loop.kinds
        self.keys, self.start = loop.keys, loop.start  # asked for every change: not by way of here

    def reconcile(self, view: View, key: str) -> list[Change | Wake]:
        begin = time.perf_counter()
        try:
            return self._loop.reconcile(view, key)
        finally:
            self._spent.observe(time.perf_counter() - begin)


@dataclass(frozen=True)
class Measures:
    """What is counted as it happens: how long commits took, and each loop's looks at a key."""

    commits: Histogram = field(default_factory=Histogram)
    loops: dict[str, Histogram] = field(default_factory=dict)

    def timed(self, loops: Sequence[Loop]) -> list[Loop]:
        return [Timed(loop, self.loops.setdefault(loop.name, Histogram())) for loop in loops]


class Metrics:
    """`routes()` go to both of the manager's servers. `numbers` and `counts` are of a Raft log, where it is one."""

    def __init__(
        self,
        store: Store,
        group: Group,
        dispatcher: Dispatcher,
        driver: Driver,
        measures: Measures,
        numbers: Callable[[], Numbers] | None,
        counts: Callable[[], Counts] | None,
    ) -> None:
        self._store = store
        self._group = group
        self._dispatcher = dispatcher
        self._driver = driver
        self._measures = measures
        self._numbers = numbers
        self._counts = counts

    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show)]

    async def show(self, _: web.Request) -> web.Response:
        """No quorum is needed."""
        page = Page("shoal_")
        self._state(page, self._store.view())
        _services(page, self._store.view(), self._dispatcher.failed)
        self._work(page)
        if self._numbers is not None:
            _raft(page, self._numbers())
        if self._counts is not None:
            _transport(page, self._counts())
        own = Page("shoal_manager_")
        own.process()
        return web.Response(body=page.text() + own.text(), headers={"Content-Type": CONTENT_TYPE})

    def _state(self, page: Page, view: View) -> None:
        page.gauge("revision", "Newest commit that this manager's view holds", view.revision)
        counts = {kind.__name__.lower(): float(view.count(kind)) for kind in KINDS}  # type: ignore[type-var]
        page.gauges("objects", "Objects in the store", "kind", counts)
        page.gauges("tasks", "Tasks by state", "state", {**dict.fromkeys(TaskState, 0), **view.sizes(Task, "state")})
        page.gauges("nodes", "Nodes by state", "state", NODES | Counter(node.status.state for node in view.all(Node)))
        down = {node_name(node): 1.0 for node in view.all(Node) if node.status.state == "down"}
        page.gauges("node_down", "1 for each node that is down; the others have no value", "node", down)
        ends = {one.spec.name: one.until.timestamp() for one in view.all(WebCertificate) if one.chain}
        page.gauges("web_certificate_not_after_seconds", "End of certificates for web addresses", "name", ends)
        failing = {one.spec.name: float(bool(one.trouble)) for one in view.all(RegistryAccount)}
        page.gauges("registry_account_failing", "1 if the account for a registry fails", "registry", failing)
        moving = any(cluster.rebalancing for cluster in view.all(Cluster))
        page.gauge("rebalancing", "1 while tasks move to other nodes, or are about to", moving)
        copies = {home.spec.name: home for home in view.all(VolumeHome) if home.spec.copies}
        missing = {name: float(home.spec.copies - _present(home)) for name, home in copies.items()}
        page.gauges("volume_copies_missing", "Copies that a volume should have, and has not", "volume", missing)
        taken = {name: newest for name, home in copies.items() if (newest := _newest(home))}
        page.gauges("volume_copied_seconds", "The moment of which a volume's newest copy is", "volume", taken)
        reachable = Counter("reachable" if m.reachable else "unreachable" for m in self._group.members())
        page.gauges("managers", "Managers in the group, as this one sees them", "reachability", MANAGERS | reachable)

    def _work(self, page: Page) -> None:
        page.gauge("leader", "1 where this manager leads", self._store.is_leader())
        page.gauge("sessions", "Workers whose session this manager holds", len(self._dispatcher.sessions))
        page.histograms("commit_seconds", "From a change's proposal by this manager until it took effect here", "",
                        {"": self._measures.commits})  # fmt: skip
        page.histograms("loop_seconds", "One loop's look at one key", "loop", self._measures.loops)
        page.gauges("loop_backlog", "Keys that the leader's loops have to look at", "loop", self._driver.backlog())


def _present(home: VolumeHome) -> int:
    return min(sum(has_current(home, id) for id in home.copies), home.spec.copies)


def _newest(home: VolumeHome) -> float:
    """In Unix seconds, 0 where there is none."""
    return max((home.states[id].taken.timestamp() for id in home.copies if has_current(home, id)), default=0.0)


def _raft(page: Page, numbers: Numbers) -> None:
    values: Mapping[str, tuple[str, float]] = {
        "term": ("Term", numbers.term),
        "commit_index": ("Newest entry that is committed", numbers.commit),
        "applied_index": ("Newest entry that this manager's view holds", numbers.applied),
        "last_index": ("Newest entry in this manager's log", numbers.last),
        "snapshot_index": ("Newest entry in the snapshot", numbers.snapshot),
        "proposals_waiting": ("Changes of this manager that are not committed yet", numbers.waiting),
        "log_bytes": ("Write-ahead log on the disk", numbers.log_bytes),
        "snapshot_bytes": ("Snapshots on the disk", numbers.snapshot_bytes),
    }
    for name, (help, value) in values.items():
        page.gauge(f"raft_{name}", help, value)
    page.gauge("raft_leads", "1 where this manager leads in this term", numbers.leads)
    page.gauge("raft_has_leader", "1 where this manager knows a leader", bool(numbers.leader))


def _transport(page: Page, counts: Counts) -> None:
    named = {("sent",): counts.sent, ("received",): counts.received, ("dropped",): counts.dropped}
    page.counters("raft_messages", "Messages between managers", ("outcome",), named.items())
    bad = {("unknown",): counts.unknown, ("refused",): counts.refused}
    page.counters(
        "raft_messages_bad", "Messages of unknown kinds, and refused messages and streams", ("reason",), bad.items()
    )


def _services(page: Page, view: View, failed: Mapping[str, int]) -> None:
    """`failed`: tasks by service id. Jobs are left out of what should run, and so are tasks that ended well for good: they are done."""
    found = {service.spec.name: tally(view, service) for service in view.all(Service) if not is_job(service)}
    for name, help, count in _TASKS:
        page.gauges(f"service_tasks_{name}", help, "service", {service: count(now) for service, now in found.items()})
    waiting = {service.spec.name: float(asked(service)) for service in view.all(Service) if service.spec.canary}
    page.gauges("service_awaits_approval", "Whether an update waits for approval", "service", waiting)
    _jobs(page, [service for service in view.all(Service) if service.spec.schedule])
    _following(page, [*followed(view)])
    known = [((service.spec.name,), float(failed.get(service.id, 0))) for service in view.all(Service)]
    page.counters("service_tasks_failed", "Failed tasks that nodes told this manager of", ("service",), known)


def _jobs(page: Page, scheduled: list[Service]) -> None:
    """Of jobs with a schedule."""
    statuses = {service.spec.name: service.job_status for service in scheduled if service.job_status}
    due = {name: status.next_run.timestamp() for name, status in statuses.items() if status.next_run}
    ends = {
        name: max(
            (run.ended_at.timestamp() for run in status.runs if run.state == COMPLETE and run.ended_at), default=0.0
        )
        for name, status in statuses.items()
    }
    failed = {service.spec.name: float(bool(failure_of_runs(service))) for service in scheduled}
    page.gauges("job_next_run_seconds", "When a job runs next by its schedule", "service", due)
    page.gauges("job_last_success_seconds", "When its newest run ended that went well", "service", ends)
    page.gauges("job_failed", "1 where its last run failed", "service", failed)


def _following(page: Page, services: list[Service]) -> None:
    """Of services whose number of tasks follows the load."""
    rules = {service.spec.name: service.spec.autoscale for service in services if service.spec.autoscale}
    unknown = {service.spec.name: float(bool(service.scaling and service.scaling.trouble)) for service in services}
    page.gauges(
        "service_tasks_min", "Fewest tasks by its load", "service", {name: rule.min for name, rule in rules.items()}
    )
    page.gauges(
        "service_tasks_max", "Most tasks by its load", "service", {name: rule.max for name, rule in rules.items()}
    )
    page.gauges("service_load_unknown", "1 where its load cannot be measured", "service", unknown)
