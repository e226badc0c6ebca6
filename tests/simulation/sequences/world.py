"""Simulates three nodes that run the project's containers and hold its rows. Time jumps from one event to the next."""

from collections import Counter
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import lru_cache

from common.model import Config, Secret, Service, Stack, Task, TaskState, TaskStatus, VolumePlacement
from common.model.task import UNHEALTHY_ERROR
from common.specs.project_mounts import project_volume_images
from manager.loops.invariants import find_transition_violations
from manager.loops.workqueue import ControlLoopError
from manager.stacks.volume_restore import find_restore_blockers, finish_restore
from manager.state import path_files
from manager.state.slots import should_task_run
from manager.state.specs import task_spec
from manager.state.vault import Vault
from manager.state.volume_restores import active_restores
from manager.store.base import CommitEvent, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.sequences.checks import require
from tests.simulation.sequences.project import STACKS, Container
from tests.simulation.sequences.target import Violation
from tests.simulation.volumes import NodeData, SimulatedVolume
from tests.simulation.worker import Behavior, Fault, Transition, next_transition

VAULT = Vault(bytes(32))
NODES = ["node0", "node1", "node2"]
STARTED = (TaskState.STARTING, TaskState.RUNNING)
SYNC_TIME = timedelta(seconds=6)
MAX_BATCHES = 200  # without time passing
NODE_DOWN_AFTER = 15  # seconds


@lru_cache
def behavior_of(container: Container) -> Behavior:
    """Return the behavior of the application in real.py."""
    has_health_check = container.role in ("web", "db")
    started = STARTED if has_health_check else (TaskState.RUNNING,)
    behavior = Behavior(
        is_stateless=not container.volume,
        reported_states=(TaskState.READY, *started),
        prepare_time=0.5,
        start_time=2 if has_health_check else 0,
        stop_time=1,
    )
    if container.fault == "crash":
        return behavior._replace(fault=Fault(started[0], 1, error="task: non-zero exit (1)"))
    if container.role == "migrate":
        return behavior._replace(fault=Fault(TaskState.RUNNING, 40 if container.fault else 2, TaskState.COMPLETE))
    if not container.fault:
        return behavior
    return behavior._replace(
        fault=Fault(TaskState.STARTING, 6, TaskState.RUNNING, UNHEALTHY_ERROR),
        recovery_time=4 if container.fault == "slow" else None,
        listening_time=1 if container.fault == "unhealthy" else None,
    )


class RowVolume(SimulatedVolume):
    """Gives each version of the data its rows."""

    def __init__(self, world: "World", name: str) -> None:
        super().__init__(world, name)
        self._rows = [frozenset[str]()]
        self.backup = frozenset[str]()

    def is_ready(self, id: str) -> bool:
        return id not in self.cluster.powered_off and super().is_ready(id)

    def read_rows(self, node: str) -> frozenset[str]:
        return self._rows[self.data[node].version if node in self.data else 0]

    def write_rows(self, node: str, rows: frozenset[str]) -> None:
        self._rows.append(rows)
        self.data[node] = NodeData(self.placement.epoch, len(self._rows) - 1)


class World(Simulation):
    def __init__(self) -> None:
        self.powered_off: set[str] = set()
        self.running_tasks: dict[str, Task] = {}
        self.started: list[Container] = []
        self.downtime: Counter[str] = Counter()
        self.volumes: dict[str, RowVolume] = {}
        self.uploaded_files: dict[str, str] = {}  # the text of ./site/release, by tag
        self.project_files: dict[str, str] = {}  # the same in the volume, by stack
        self._containers: dict[str, Container] = {}
        self._transitions: dict[str, tuple[Task, Transition]] = {}
        self._sync_at: datetime | None = None
        super().__init__()
        for node in NODES:
            self.add_node(node)

    def container(self, task: Task) -> Container:
        if task.id not in self._containers:
            spec = task_spec(self.view, task).container_spec
            secrets = [self.view.get(Secret, each.secret_id) for each in spec.secrets]
            configs = [self.view.get(Config, each.config_id) for each in spec.configs]
            require(all((*secrets, *configs)), "files-exist", f"a secret or config of {task.name} was deleted")
            self._containers[task.id] = Container(
                *spec.env[0].removeprefix("APP=").split("|"),
                image=spec.image.rpartition(":")[2],
                secret="".join(bytes(VAULT.unseal_secret(each).spec.data).decode() for each in secrets),
                config="".join(bytes(each.spec.data).decode() for each in configs),
            )
        return self._containers[task.id]

    def behavior(self, task: Task) -> Behavior:
        return behavior_of(self.container(task))

    def _possible_transitions(self) -> list[tuple[Task, Transition]]:
        return [(task, transition) for task, transition in self._transitions.values() if not self._awaits_writer(task)]

    def _awaits_writer(self, task: Task) -> bool:
        """Return whether the node holds back the task's start, because a container with its volume is still stopping."""
        if task.status.state is not TaskState.READY or not should_task_run(task) or not self.container(task).volume:
            return False
        stopping = (other for other in self.running_tasks.values() if not should_task_run(other))
        neighbors = (other for other in stopping if other.node_id == task.node_id and self.container(other).volume)
        return any(self.volume_of(other) is self.volume_of(task) for other in neighbors)

    def check_commit(self, event: CommitEvent) -> None:
        """Follow the commit. The store's invariants are checked after each command instead, because that reads all objects."""
        for change in event.changes:
            violations = [*find_transition_violations(change)]
            require(not violations, "store-is-consistent", violations)
            match change.object:
                case Task(id=id):
                    self._follow_task(id, change.after)
                case Stack():
                    for task in self.running_tasks.values():
                        self._deliver_files(task, is_starting=False)
                case VolumePlacement():
                    self._schedule_sync()

    def settle(self) -> None:
        try:
            super().settle(MAX_BATCHES)
        except (AssertionError, ControlLoopError) as error:
            raise Violation("loops-converge", error) from error

    def _follow_task(self, id: str, task: Task | None) -> None:
        self._transitions.pop(id, None)
        was_running = self.running_tasks.pop(id, None)
        if task is None or task.node_id in self.powered_off:
            return
        if transition := next_transition(task, self.behavior):
            self._transitions[id] = task, transition
        if task.status.state in STARTED:
            if not was_running:
                self._start_container(task)
            self.running_tasks[id] = task

    def _start_container(self, task: Task) -> None:
        container = self.container(task)
        self.started.append(container)
        if not container.volume:
            return
        self._deliver_files(task, is_starting=True)
        databases = map(self.container, self.find_running(container.stack, "db"))
        require(all(other.volume != container.volume for other in databases), "one-writer", container)
        volume = self.volume_of(task)
        volume.write_rows(task.node_id, volume.read_rows(task.node_id))
        self._schedule_sync()

    def _deliver_files(self, task: Task, *, is_starting: bool) -> None:
        """Stand in for worker/agent/project_mounts.py."""
        service = self.view.get(Service, task.service_id)
        if service is None or not should_task_run(task):
            return
        spec = task_spec(self.view, task)
        generations = path_files.find_task_generations(self.view, service, spec) or {}
        for volume, image in project_volume_images(spec).items():
            is_current = generations[volume].image == image if volume in generations else is_starting
            if is_current:
                self.project_files[self.container(task).stack] = self.uploaded_files[image.rpartition(":")[2]]

    def volume_of(self, task: Task) -> RowVolume:
        container = self.container(task)
        name = f"{container.stack}_{container.volume}"
        return self.volumes.setdefault(name, RowVolume(self, name))

    def find_running(self, stack: str, role: str) -> list[Task]:
        return [task for task in self.running_tasks.values() if self.container(task)[:2] == (stack, role)]

    def find_serving(self, stack: str) -> list[Task]:
        ready = (task for task in self.find_running(stack, "web") if task.status.healthy)
        return [task for task in ready if task.status.state is task.desired_state is TaskState.RUNNING]

    def insert_row(self, task: Task, row: str) -> frozenset[str]:
        volume = self.volume_of(task)
        rows = volume.read_rows(task.node_id) | {row}
        volume.write_rows(task.node_id, rows)
        self._schedule_sync()
        return rows

    def run(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        end = self.now + timedelta(seconds=seconds)
        self._run_due_events()
        while self.now < end and not is_over():
            due = (transition.due_at for _, transition in self._possible_transitions())
            next_at = max(self.now, min(filter(None, (end, self.queue.wake_at, self._sync_at, *due))))
            for stack in STACKS:
                if not self.find_serving(stack):
                    self.downtime[stack] += (next_at - self.now).total_seconds()
            self.now = next_at
            self._run_due_events()

    def _run_due_events(self) -> None:
        self.settle()
        if self._sync_at and self._sync_at <= self.now:
            self._sync_volumes()
        self.finish_restores()
        while due := [pair for pair in self._possible_transitions() if pair[1].is_due(self.now)]:
            self.commit(*(PutObject(transition.apply(task, self.now)) for task, transition in due))
            self.settle()

    def _schedule_sync(self) -> None:
        self._sync_at = self._sync_at or self.now + SYNC_TIME

    def _sync_volumes(self) -> None:
        """Replicate all volumes. To save time, the next sync follows only a write, a change of placement or an unfinished move."""
        is_unfinished = False
        for name in [placement.spec.name for placement in self.view.all(VolumePlacement)]:
            volume = self.volumes.setdefault(name, RowVolume(self, name))
            before = volume.placement
            volume.data.setdefault(before.primary, NodeData(before.epoch, 0))
            volume.replicate()
            volume.report_state()
            is_unfinished |= bool(before.move_target) or volume.placement.replicas != before.replicas
            is_unfinished |= volume.placement.epoch != before.epoch
        self._sync_at = self.now + SYNC_TIME if is_unfinished else None

    def finish_restores(self) -> None:
        for restore in active_restores(self.view):
            if not find_restore_blockers(self.view, restore):
                volume = self.volumes[restore.volume]
                require(not volume.writers(), "one-writer", f"{restore.volume} is restored while it is in use")
                volume.write_rows(restore.node_id, volume.backup)
                self.commit(*finish_restore(self.view, restore))
                self.settle()

    def kill(self, *tasks: Task) -> None:
        changes = []
        for task in tasks:
            status = TaskStatus(state=TaskState.FAILED, err="task: non-zero exit (137)")
            if task.desired_state.order > TaskState.COMPLETE.order:
                status = TaskStatus(state=TaskState.SHUTDOWN)
            changes.append(PutObject(Transition(status).apply(task, self.now)))
        if changes:
            self.commit(*changes)

    def reboot(self, node: str, seconds: float) -> None:
        self.powered_off.add(node)
        self._follow_node(node)
        self.run(min(seconds + 3, NODE_DOWN_AFTER))
        if seconds > NODE_DOWN_AFTER:
            self.set_node(node, state="down")
            self.run(seconds - NODE_DOWN_AFTER)

        self.kill(*(task for task in self.view.find(Task, "node", node) if task.status.state in STARTED))
        self.powered_off.remove(node)
        self.set_node(node, state="ready")
        self._follow_node(node)
        self._schedule_sync()
        self.run(3)

    def _follow_node(self, node: str) -> None:
        for task in self.view.find(Task, "node", node):
            self._follow_task(task.id, task)
