"""Judges what happens to the application. Left alone, it would have kept running, so every stop needs an exception.

deadlines.py has the opposite checks, for failures that the application does not survive on its own.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from contextvars import Context

from common.model import Node, Task, VolumePlacement
from common.model.stop_reason import StopReason
from manager.state.tasks.slots import should_task_run
from manager.store.base import ObjectChange
from manager.store.store import StoreStateMachine
from manager.store.view import LiveStoreView
from tests.harness.stop_exceptions import FENCE_AFTER, RECOVERY_DEADLINE, Replacement, StopException
from tests.harness.store_invariants import find_transition_violations
from tests.simulation.disturbances.application import (
    EXCLUSIVE,
    GROUP,
    LONG_JOBS,
    MIGRATION,
    OWNER,
    REPORT,
    SIDECAR,
    SITE,
    STORE,
    WRITER,
    Application,
)
from tests.simulation.disturbances.containers import Container, Runtime, Slot
from tests.simulation.disturbances.images import Registry
from tests.simulation.disturbances.processes import ProcessLoop
from tests.simulation.sequences.target import Violation

INVARIANTS = (
    "no-healthy-task-stops",
    "no-job-dies",
    "no-run-starts-twice",
    "nothing-overlaps",
    "group-hands-over-together",
    "nothing-fails-over",
    "no-write-is-lost",
    "volumes-share-a-moment",
    "stopped-task-is-replaced",
    "service-is-back-in-time",
    "store-fails-over-in-time",
    "writer-is-replaced-in-time",
    "status-reports-outage",
    "deploy-works",
    "drain-completes",
    "cluster-recovers",
)
MAX_REPLICA_LAG = 15.0  # seconds of writes before a cut that a failover may lose
MAX_FREEZE_DELAY = 8.0  # seconds after a cut in which a store may still acknowledge writes

REPORT_DELAY = 0.1  # seconds after a container's start in which no manager can know of it
MAX_RENEWAL_AGE = 4.0  # seconds for which a lease may not have been renewed when an outage is first seen

DEPLOY_REASONS = (StopReason.UPDATE, StopReason.ROLLBACK, StopReason.SUPERSEDED, StopReason.JOB_RUN_ENDED)
SILENCE_EXCEPTIONS = (StopException.DEAD_HOST, StopException.SILENT_NODE, StopException.HUNG_DISK)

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
        seconds_without_renewal: Callable[[str], float],
    ) -> None:
        self.deployed: set[str] = set()  # the services that this step deploys, which may replace their tasks
        self.started: set[str] = set()  # the services of which a container has started in this step
        self.write_times: list[float] = []  # of all writes that the store has acknowledged
        self.last_writer = ""  # the host of the last of them
        self.shutting_down: set[str] = set()  # the hosts whose tasks would stop anyway
        self.cleanly_stopped: set[str] = set()  # the hosts whose failover may lose nothing in this step
        self.unsynced_since = (
            math.inf
        )  # since when no sync has succeeded, if a failover in this step may lose those writes
        self._seconds_without_renewal = seconds_without_renewal
        self._loop = loop
        self._application = application
        self._runtimes = runtimes
        self._registry = registry
        self._view = view
        self._log = log
        self._granted: dict[tuple[str, StopException], float] = {}  # the time of the grant
        self._judged: set[str] = set()  # the IDs of the tasks whose stop is permitted
        self._started_runs: set[Slot] = set()
        self._unreplaced: dict[Slot, set[str]] = {}  # the IDs of the stopped containers that a replacement must follow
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
        self.deployed.clear()
        self.started.clear()
        self.cleanly_stopped.clear()
        self.unsynced_since = math.inf
        APPLIED.update(("no-healthy-task-stops", "no-job-dies", "nothing-fails-over"))

    def _use_exception(self, host: str, candidates: Iterable[StopException]) -> StopException | None:
        exception = next((each for each in candidates if (host, each) in self._granted), None)
        if exception is not None:
            APPLIED[exception.name] += 1
        return exception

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
        is_deployed = task.service_id in self.deployed and task.stop_reason in DEPLOY_REASONS
        is_withdrawn = task.stop_reason == StopReason.NODE_RETURNED
        is_starting = is_withdrawn and container is not None and self._loop.now - container.started_at < REPORT_DELAY
        if container is not None and container.running and not is_deployed and not is_starting:
            self.on_container_stop(container, cause)
        elif container is not None:
            self._judged.add(container.id)  # a start in progress may still complete, even after the step has ended

    def _on_new_primary(self, before: VolumePlacement, after: VolumePlacement) -> None:
        detail = f"the primary changed from {before.primary} to {after.primary}"
        self._log(detail)
        if before.closed and before.primary in self.shutting_down:
            return

        exception = StopException.DRAIN if before.closed else StopException.FAILOVER
        self.require(self._use_exception(before.primary, [exception]), "nothing-fails-over", detail)
        cut_at = self._granted.get((before.primary, StopException.FAILOVER))
        if cut_at and not before.closed and before.primary not in self.cleanly_stopped:
            self._expendable = (min(cut_at, self.unsynced_since) - MAX_REPLICA_LAG, cut_at + MAX_FREEZE_DELAY)

    # -- containers

    def on_container_start(self, container: Container) -> None:
        detail = f"{container.service_id} starts on {container.runtime.host}"
        self._log(detail)
        self.started.add(container.service_id)
        if container.service_id in EXCLUSIVE:
            hosts = [host for host, runtime in self._runtimes.items() for _ in runtime.running(container.service_id)]
            self.require(len(hosts) == 1, "nothing-overlaps", f"{detail}, and now runs on {' and '.join(hosts)}")
        if container.service_id == REPORT:
            is_first = container.slot not in self._started_runs
            self.require(is_first, "no-run-starts-twice", f"{detail}, although that run has started before")
            self._started_runs.add(container.slot)

    def on_container_healthy(self, container: Container) -> None:
        self._unreplaced.pop(container.slot, None)

    def on_container_stop(self, container: Container, cause: str) -> None:
        if container.id in self._judged:
            return
        self._judged.add(container.id)
        host = container.runtime.host
        detail = f"{container.service_id} on {host} was stopped by {cause}"
        self._log(detail)
        if self._needs_no_exception(container):
            return

        exception = self._use_exception(host, self._list_applicable_exceptions(container))
        has_stand_in = bool(self._find_stand_ins(container))
        if not has_stand_in:
            detail += ", and nothing runs in its place"
        invariant = "no-job-dies" if container.service_id in (*LONG_JOBS, MIGRATION) else "no-healthy-task-stops"
        self.require(exception, invariant, detail)
        if container.service_id in GROUP and exception in SILENCE_EXCEPTIONS:
            self._require_whole_group(container, detail)
        if exception is not None and exception.replacement is Replacement.FOLLOWS and not has_stand_in:
            self._unreplaced.setdefault(container.slot, set()).add(container.id)
            deadline = RECOVERY_DEADLINE + self._application.start_time(container.service_id)
            self._loop.call_later(deadline, self._require_replacement, container, detail, context=Context())

    def _require_whole_group(self, container: Container, detail: str) -> None:
        """Require that each member which would have kept serving next to the container is healthy next to one of its stand-ins."""
        neighbors = (each for name in GROUP for each in container.runtime.running(name))
        needed = [each.service_id for each in neighbors if each.is_healthy and each.id not in self._judged]
        runtimes = (stand_in.runtime for stand_in in self._find_stand_ins(container))
        is_whole = any(
            all(any(each.is_healthy for each in other.running(name)) for name in needed) for other in runtimes
        )
        self.require(is_whole, "group-hands-over-together", f"{detail}, before its whole group was ready elsewhere")

    def _needs_no_exception(self, container: Container) -> bool:
        host = container.runtime.host
        if container.service_id == SITE and container.image != self._application.site_image:
            return True  # a deploy replaces it
        if container.service_id in self.deployed - {SITE} and container.env != self._application.env:
            return True
        if host in self.shutting_down or self._follows_deployed_sidecar(container):
            return True

        was_silent = any((host, each) in self._granted for each in SILENCE_EXCEPTIONS)
        has_successor = any(other.task_created_at > container.task_created_at for other in self._find_peers(container))
        return was_silent and has_successor and not container.is_healthy

    def _follows_deployed_sidecar(self, container: Container) -> bool:
        """Return whether a deploy has moved the group, by starting the only sidecar next to the owner's stand-in."""
        if container.service_id != OWNER or SIDECAR not in self.deployed:
            return False
        sidecars = (each for stand_in in self._find_stand_ins(container) for each in stand_in.runtime.running(SIDECAR))
        is_abandoned = all(each.id in self._judged for each in container.runtime.running(SIDECAR))
        return is_abandoned and any(each.id not in self._judged for each in sidecars)

    def _list_applicable_exceptions(self, container: Container) -> list[StopException]:
        """Return the exceptions whose replacement exists, or can follow. None applies to a run without retries."""
        if container.service_id in (REPORT, MIGRATION):
            return []

        exceptions = []
        stand_ins = self._find_stand_ins(container)
        if container.service_id == STORE:
            exceptions.append(StopException.FAILOVER)
        elif stand_ins:
            is_successor = any(other.task_created_at < container.task_created_at for other in stand_ins)
            exceptions += [StopException.WITHDRAWAL] if is_successor else SILENCE_EXCEPTIONS
        if self._can_start_elsewhere(container):
            exceptions.append(StopException.DRAIN)
        return exceptions

    def _find_peers(self, container: Container) -> list[Container]:
        """Return the running containers of its slot that nothing is about to stop."""
        containers = (each for runtime in self._runtimes.values() for each in runtime.running(container.service_id))
        return [each for each in containers if each.slot == container.slot and each.id not in self._judged]

    def _find_stand_ins(self, container: Container) -> list[Container]:
        return [each for each in self._find_peers(container) if each.is_healthy]

    def _require_replacement(self, container: Container, detail: str) -> None:
        is_replaced = container.id not in self._unreplaced.get(container.slot, ())
        self.require(is_replaced, "stopped-task-is-replaced", f"{detail} by its deadline")

    def _can_start_elsewhere(self, container: Container) -> bool:
        active = (node.id for node in self._view().all(Node) if node.spec.availability == "active")
        others = (host for host in active if host != container.runtime.host)
        return any(self._registry.has_image(host, container.image) for host in others)

    def on_fencing(self, container: Container, cause: str) -> None:
        host = container.runtime.host
        detail = f"{container.service_id} on {host} was stopped by {cause}"
        self._log(detail)
        if container.service_id == WRITER:
            is_due = self._seconds_without_renewal(host) >= FENCE_AFTER - MAX_RENEWAL_AGE
            self.require(is_due or container.id in self._judged, "no-healthy-task-stops", detail)
        elif container.id not in self._judged:
            self.require(self._use_exception(host, [StopException.FENCING]), "no-healthy-task-stops", detail)

    def on_freeze(self, container: Container) -> None:
        host = container.runtime.host
        detail = f"{container.service_id} on {host} was frozen"
        self._log(detail)
        self.require(self._use_exception(host, [StopException.FREEZE]), "no-healthy-task-stops", detail)

    # -- the store's clients

    def acknowledge_write(self, host: str, heads: Collection[int]) -> int:
        """Record a write on top of the newest one in the store's volumes, whose indexes are `heads`. Return its index."""
        head = min(heads)
        detail = f"the store's volumes on {host} end at the writes {sorted(heads)}"
        self.require(head == max(heads), "volumes-share-a-moment", detail)
        start, end = self._expendable
        lost = [at for at in self.write_times[head + 1 :] if not start <= at <= end]
        self.require(not lost, "no-write-is-lost", f"the store on {host} lacks {len(lost)} acknowledged writes")
        self.last_writer = host
        self.write_times.append(self._loop.now)
        return len(self.write_times) - 1
