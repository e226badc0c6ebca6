"""Simulates a cluster in virtual time: the real control loops on an in-memory store, with fake workers that run and fail tasks."""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from random import Random

import msgspec

from common.disk_settings import parse_image_retention
from common.errors import VersionConflict
from common.model import (
    Cluster,
    ContainerSpec,
    Network,
    NetworkSpec,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Version,
)
from common.model.node import CUT_OFF_MESSAGE, NodeResources
from common.model.shared import Platform
from common.settings import DaemonSettings
from manager.loops.all import create_control_loops
from manager.loops.listed_hostnames import ListedHostnameLoop
from manager.loops.tasks.reaper import service_removal_changes
from manager.loops.updates.rollback import KeepValues
from manager.loops.workqueue import ReconcileBatch, ReconcileQueue
from manager.state.services.health import ServiceHealth, assess_health
from manager.state.services.stable_version import with_stable_version
from manager.state.tasks.specs import apply_service_spec
from manager.state.vault import Vault
from manager.store.base import Change, CommitEvent, PutObject
from manager.store.codec import decode_transaction, encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.transaction import Transaction, apply_transaction
from manager.store.unknown_fields import PreservedUnknownFields
from manager.store.view import LiveStoreView
from tests.harness.store_invariants import find_invariant_violations, find_transition_violations
from tests.simulation.worker import Behavior, Fault, next_transition

replace = msgspec.structs.replace


def next_batch(queue: ReconcileQueue, view: LiveStoreView) -> ReconcileBatch | None:
    """Return the next batch that has changes, as the driver does but without an event loop."""
    return next((batch for batch in iter(lambda: queue.reconcile_next(view), None) if batch.changes), None)


class Simulation:
    """Simulates a cluster. `commit` applies a change from a user or worker, and `settle` runs the control loops until they are idle."""

    keep_values: KeepValues | None = None

    def __init__(self, seed: int = 0) -> None:
        self.random = Random(seed)
        self.now = datetime(2026, 1, 1, tzinfo=UTC)
        self._machine = StoreStateMachine()
        self._id_counter = 0
        self.queue = self._create_queue()
        self._lost: dict[str, datetime] = {}  # time of each lost node's last heartbeat
        self.reconnected_at: dict[str, datetime] = {}  # by node ID
        self.fails: Callable[[Task], bool] = lambda task: False
        self.rejects: Callable[[Task], bool] = lambda task: False  # true if preparing the task fails
        self.is_stateless = True  # false if images declare volumes
        self.interrupt: Callable[[], None] = lambda: None  # simulates a concurrent commit during a reconcile
        self.commit(
            PutObject(Cluster(id="cluster")),
            PutObject(Network(id="ingress", spec=NetworkSpec(name="ingress", driver="overlay", ingress=True))),
        )
        self.queue.start(self.view)

    def _create_queue(self) -> ReconcileQueue:
        loops = create_control_loops(
            self.new_id,
            heartbeat_age=self.heartbeat_age,
            contact_age=self.contact_age,
            leader_age=self.leader_age,
            has_reconnected=lambda node_id: True,
            image_retention=parse_image_retention(DaemonSettings().image_retention),
            keep_values=self.keep_values,
        )
        return ReconcileQueue([*loops, ListedHostnameLoop(Vault(bytes(32)))])

    def heartbeat_age(self, node_id: str) -> float:
        """Return the seconds since the node's last heartbeat."""
        since = self._lost.get(node_id)
        return (self.now - since).total_seconds() if since else 0.0

    def contact_age(self, node_id: str) -> float:
        """Return the seconds since the node reconnected, or infinity if it was never lost."""
        since = self.reconnected_at.get(node_id)
        return (self.now - since).total_seconds() if since else float("inf")

    def leader_age(self) -> float:
        """Return the seconds since the last election. By default, the leader has never heard from a lost node."""
        return 0.0

    def change_leader(self) -> None:
        """Discard everything that the control loops keep outside the store."""
        self.queue = self._create_queue()
        self.queue.start(self.view)

    def new_id(self) -> str:
        self._id_counter += 1
        return f"{self._id_counter:06d}"

    @property
    def view(self) -> LiveStoreView:
        return LiveStoreView(self._machine.tables, self.now)

    def commit(self, *changes: Change) -> None:
        self.now += timedelta(microseconds=1)
        transaction = decode_transaction(encode_transaction(changes, self.now, PreservedUnknownFields()))
        assert isinstance(transaction, Transaction)
        event = apply_transaction(self._machine.tables, self.view.revision + 1, transaction)
        self.check_commit(event)
        self.queue.observe(event)

    def check_commit(self, event: CommitEvent) -> None:
        violations = [text for change in event.changes for text in find_transition_violations(change)]
        violations += find_invariant_violations(self.view)
        assert not violations, violations

    def settle(self, max_batches: int = 10_000) -> None:
        for _ in range(max_batches):
            batch = next_batch(self.queue, self.view)
            if batch is None:
                return
            self.interrupt()
            try:
                self.commit(*batch.changes)
            except VersionConflict:
                self.queue.retry(batch)
        raise AssertionError("the control loops did not converge")

    def advance(self, seconds: float) -> None:
        """Advance virtual time, and run the control loops and the workers at each scheduled wakeup."""
        end = self.now + timedelta(seconds=seconds)
        self.settle()
        self.work()
        while self.now < end:
            wake = self.queue.wake_at
            self.now = min(end, max(wake or end, self.now + timedelta(milliseconds=1)))
            self.settle()
            self.work()

    def work(self, rounds: int = 1000) -> None:
        """Step all tasks until none can progress, for at most `rounds` rounds."""
        for _ in range(rounds):
            progressed = [self.step(task) for task in list(self.view.all(Task))]
            self.settle()
            if not any(progressed):
                return

    def step(self, task: Task) -> bool:
        """Advance the task by one state as its worker would, and return whether it changed."""
        current = self.view.get(Task, task.id)
        node = self.view.get(Node, task.node_id)
        if current is None or node is None or not node.status.is_reachable:
            return False
        transition = next_transition(current, self.behavior)
        if transition is None or not transition.is_due(self.now):
            return False
        self.commit(PutObject(transition.apply(current, self.now)))
        return True

    def behavior(self, task: Task) -> Behavior:
        """Return how the task's container behaves. By default, it takes no time."""
        fault = None
        if task.status.state is TaskState.RUNNING and self.fails(task):
            fault = Fault(TaskState.RUNNING)
        elif task.status.state is TaskState.PREPARING and self.rejects(task):
            fault = Fault(TaskState.PREPARING, result=TaskState.REJECTED)
        return Behavior(fault=fault, is_stateless=self.is_stateless)

    def report(self, task: Task, state: TaskState) -> None:
        since = self.now if state == TaskState.RUNNING else task.status.up_since
        status = TaskStatus(state=state, timestamp=self.now, up_since=since, stateless=self.is_stateless)
        self.commit(PutObject(replace(task, status=status)))

    def add_node(self, id: str, cpus: int = 4, labels: dict[str, str] | None = None) -> None:
        resources = NodeResources(nano_cpus=cpus * 10**9, memory_bytes=8 << 30)
        description = NodeDescription(
            hostname=id,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=resources,
        )
        node = Node(
            id=id, spec=NodeSpec(labels=labels or {}), description=description, status=NodeStatus(state="ready")
        )
        self.commit(PutObject(node))

    def set_node(self, id: str, *, state: str | None = None, availability: str | None = None) -> None:
        node = self.view.get(Node, id)
        assert node is not None
        status = replace(node.status, state=state, message="") if state else node.status
        if status.is_reachable:
            if self._lost.pop(id, None):
                self.reconnected_at[id] = self.now
        else:
            self._lost.setdefault(id, self.now)
        spec = replace(node.spec, availability=availability or node.spec.availability)
        self.commit(PutObject(replace(node, status=status, spec=spec)))

    def cut_off_node(self, id: str) -> None:
        """Mark a silent node as an only manager does while it may be the one cut off."""
        node = self.view.get(Node, id)
        assert node is not None
        self._lost.setdefault(id, self.now)
        self.commit(PutObject(replace(node, status=replace(node.status, message=CUT_OFF_MESSAGE))))

    def create(self, id: str, spec: ServiceSpec) -> None:
        self.commit(PutObject(Service(id=id, spec=spec, spec_version=Version(index=1))))
        self.settle()

    def update(self, id: str, spec: ServiceSpec) -> None:
        self.respecify(id, spec)
        self.settle()

    def respecify(self, id: str, spec: ServiceSpec) -> None:
        service = self.service(id)
        changed = replace(apply_service_spec(service, spec), update_status=None)
        self.commit(PutObject(with_stable_version(self.view, service, changed)))

    def remove(self, id: str) -> None:
        self.commit(*service_removal_changes(self.view, self.service(id)))
        self.settle()

    def service(self, id: str) -> Service:
        service = self.view.get(Service, id)
        assert service is not None
        return service

    def health(self) -> ServiceHealth:
        """Return the health of the service "web", with `started` cleared because only dependent services use it."""
        return replace(assess_health(self.view, self.service("web")), started=False)

    def tasks(self, service: str) -> Sequence[Task]:
        return sorted(self.view.find(Task, "service", service), key=lambda task: (task.slot, task.created_at))

    def running(self, service: str) -> list[Task]:
        return [
            task
            for task in self.tasks(service)
            if task.status.state == TaskState.RUNNING and task.desired_state == TaskState.RUNNING
            if not task.node_wait_reason
        ]


def template(image: str = "web:1", **options: object) -> TaskSpec:
    return replace(TaskSpec(container_spec=ContainerSpec(image=image), runtime="container"), **options)
