"""Judges what happens to the application. Left alone, it would have kept running, so every stop needs an exception."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from common.model import Node, Task, VolumePlacement
from manager.state.tasks.slots import should_task_run
from manager.store.base import ObjectChange
from manager.store.store import StoreStateMachine
from manager.store.view import LiveStoreView
from tests.harness.stop_exceptions import StopException
from tests.harness.store_invariants import find_transition_violations
from tests.simulation.disturbances.application import JOB, SITE, STORE, Application
from tests.simulation.disturbances.containers import Container, Runtime
from tests.simulation.disturbances.images import Registry
from tests.simulation.disturbances.processes import ProcessLoop
from tests.simulation.sequences.target import Violation

INVARIANTS = (
    "no-healthy-task-stops",
    "no-job-dies",
    "nothing-fails-over",
    "no-write-is-lost",
    "deploy-works",
    "drain-completes",
    "cluster-recovers",
)
MAX_REPLICA_LAG = 15.0  # seconds of writes before a cut that a failover may lose
MAX_FREEZE_DELAY = 8.0  # seconds after a cut in which a store may still acknowledge writes

APPLIED: Counter[str] = Counter()  # how often each disturbance, invariant and exception applied


class Oracle:
    """Ends the run at the first violation. Exceptions last until the end of the step that grants them."""

    def __init__(
        self,
        loop: ProcessLoop,
        application: Application,
        runtimes: Mapping[str, Runtime],
        registry: Registry,
        view: Callable[[], LiveStoreView],
        log: Callable[[str], None],
    ) -> None:
        self.write_times: list[float] = []  # of all writes that the store has acknowledged
        self._loop = loop
        self._application = application
        self._runtimes = runtimes
        self._registry = registry
        self._view = view
        self._log = log
        self._granted: dict[tuple[str, StopException], float] = {}  # the time of the grant
        self._judged: set[str] = set()  # the IDs of the tasks whose stop is permitted
        self._expendable = (0.0, 0.0)  # the period whose writes the last failover may have lost

    def require(self, condition: object, invariant: str, detail: str) -> None:
        APPLIED[invariant] += 1
        if not condition:
            self._loop.fail(Violation(invariant, detail))

    def grant(self, exception: StopException, hosts: Iterable[str]) -> None:
        for host in hosts:
            self._granted[host, exception] = self._loop.now

    def end_step(self) -> None:
        """Count the invariants that the observers below have enforced throughout the step."""
        self._granted.clear()
        APPLIED.update(("no-healthy-task-stops", "no-job-dies", "nothing-fails-over"))

    def _use_exception(self, host: str, candidates: Iterable[StopException]) -> bool:
        exception = next((each for each in candidates if (host, each) in self._granted), None)
        if exception is not None:
            APPLIED[exception.name] += 1
        return exception is not None

    # -- the managers' decisions

    async def watch(self, committed: StoreStateMachine) -> None:
        async for event in committed.watchers.watch():
            for change in event.changes:
                violations = find_transition_violations(change)
                assert not violations, violations
                self._observe(change)

    def _observe(self, change: ObjectChange) -> None:
        match change.before, change.after:
            case Task() as before, None:
                self._on_task_stop(before, "its deletion")
            case Task() as before, Task() as after if should_task_run(before) and not should_task_run(after):
                self._on_task_stop(after, f"a manager with the reason {after.stop_reason or 'none'}")
            case VolumePlacement() as before, VolumePlacement() as after if before.primary != after.primary:
                self._on_new_primary(before, after)
            case Node() as before, Node() as after if before.status.state != after.status.state:
                self._log(f"{after.id} is {after.status.state}")

    def _on_task_stop(self, task: Task, cause: str) -> None:
        runtime = self._runtimes.get(task.node_id)
        container = runtime.containers.get(task.id) if runtime else None
        if container is not None and container.running:
            self.on_container_stop(container, cause)

    def _on_new_primary(self, before: VolumePlacement, after: VolumePlacement) -> None:
        detail = f"the primary changed from {before.primary} to {after.primary}"
        self._log(detail)
        exception = StopException.DRAIN if before.closed else StopException.FAILOVER
        self.require(self._use_exception(before.primary, [exception]), "nothing-fails-over", detail)
        if cut_at := self._granted.get((before.primary, StopException.FAILOVER)):
            self._expendable = (cut_at - MAX_REPLICA_LAG, cut_at + MAX_FREEZE_DELAY)

    # -- containers

    def on_container_stop(self, container: Container, cause: str) -> None:
        if container.id in self._judged:
            return
        self._judged.add(container.id)
        host = container.runtime.host
        detail = f"{container.service_id} on {host} was stopped by {cause}"
        self._log(detail)
        if container.service_id == SITE and container.image != self._application.site_image:
            return  # a deploy replaces it

        is_store = container.service_id == STORE
        candidates = [StopException.FAILOVER, StopException.FENCING] if is_store else [StopException.DEAD_HOST]
        if self._is_image_missing_elsewhere(container):
            detail += ", and no other active node has its image"
        else:
            candidates.append(StopException.DRAIN)
        invariant = "no-job-dies" if container.service_id == JOB else "no-healthy-task-stops"
        self.require(self._use_exception(host, candidates), invariant, detail)

    def _is_image_missing_elsewhere(self, container: Container) -> bool:
        active = (node.id for node in self._view().all(Node) if node.spec.availability == "active")
        others = [host for host in active if host != container.runtime.host]
        return bool(others) and not any(self._registry.has_image(host, container.image) for host in others)

    def on_freeze(self, container: Container) -> None:
        host = container.runtime.host
        detail = f"{container.service_id} on {host} was frozen"
        self._log(detail)
        self.require(self._use_exception(host, [StopException.FREEZE]), "no-healthy-task-stops", detail)

    # -- the store's clients

    def acknowledge_write(self, host: str, head: int) -> int:
        """Record a write on top of the one at index `head`, and return its index."""
        start, end = self._expendable
        lost = [at for at in self.write_times[head + 1 :] if not start <= at <= end]
        self.require(not lost, "no-write-is-lost", f"the store on {host} lacks {len(lost)} acknowledged writes")
        self.write_times.append(self._loop.now)
        return len(self.write_times) - 1
