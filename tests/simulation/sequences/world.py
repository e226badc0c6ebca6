"""Simulates three nodes that run the project's containers and hold its rows. Time jumps from one event to the next."""

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import lru_cache, partial

from msgspec.structs import replace

from common.compose.rollout_config import keeps_omitted_defaults
from common.compose.runtime_policy import runtime_policy
from common.model import (
    Config,
    Node,
    Secret,
    Service,
    SlotPin,
    Stack,
    Task,
    TaskState,
    TaskStatus,
    Volume,
    VolumePlacement,
)
from common.model.finishing import Finishing, can_outlast_overlap_delay
from common.model.node import NodeShutdown, NodeSpec, NodeStatus
from common.model.shared import Platform
from common.model.slot_pin import PATH_NON_EMPTY
from common.model.stop_reason import StopReason
from common.model.task import MAX_HOLD_TIME, NetworkUse
from common.reasons import Reason
from common.specs.project_mounts import project_volume_images
from manager.loops.workqueue import ControlLoopError
from manager.scheduling.scheduler.evacuation import list_pending_evacuations
from manager.stacks.rollbacks.rotated_service import keep_rotated_values
from manager.stacks.volumes.volume_restore import find_restore_blockers, finish_restore
from manager.state.services import holds
from manager.state.stacks import path_files
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.state.volumes.volume_restores import active_restores
from manager.store.base import CommitEvent, DeleteObject, PutObject
from tests.harness.store_invariants import find_transition_violations
from tests.simulation.cluster import Simulation
from tests.simulation.sequences import older_release
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import READ_ONLY_PATH, READY_TIMEOUT, STACKS, Container, parse_environment
from tests.simulation.sequences.target import Outage, Violation
from tests.simulation.volumes import NodeData, SimulatedVolume
from tests.simulation.worker import Behavior, Fault, Transition, next_transition

VAULT = Vault(bytes(32))
NODES = ["node0", "node1", "node2"]
STARTED = (TaskState.STARTING, TaskState.RUNNING)
SYNC_TIME = timedelta(seconds=6)
MAX_BATCHES = 200  # without time passing
FINISHING_TIME = 15  # seconds
NODE_DOWN_AFTER = 15  # seconds
EVACUATION_TIME = 90  # seconds
OLDER_ERRORS = {  # of version 0.3.0
    Reason.NONZERO_EXIT: "task: non-zero exit (1)",
    Reason.UNHEALTHY: "unhealthy container",
    Reason.PORT_TIMEOUT: "unhealthy container: timed out waiting for port 80",
}


@lru_cache
def behavior_of(container: Container, has_health_check: bool) -> Behavior:
    """Return the behavior of the application in real.py. The errors are not the real worker's, so only their reasons can matter."""
    reports_readiness = container.role in ("web", "db")
    started = STARTED if reports_readiness else (TaskState.RUNNING,)
    behavior = Behavior(
        is_stateless=not container.volume,
        reported_states=(TaskState.READY, *started),
        prepare_time=0.5,
        start_time=2 if reports_readiness else 0,
        stop_time=1,
    )
    if container.fault == "crash":
        return behavior._replace(fault=Fault(started[0], 1, error="exit 1", reason=Reason.NONZERO_EXIT))
    if container.role == "migrate":
        return behavior._replace(fault=Fault(TaskState.RUNNING, 40 if container.fault else 2, TaskState.COMPLETE))
    if not container.fault:
        return behavior
    if not has_health_check and container.fault == "slow":
        return behavior._replace(start_time=10)
    if not has_health_check:
        return behavior._replace(
            fault=Fault(TaskState.STARTING, READY_TIMEOUT, TaskState.RUNNING, "port is closed", Reason.PORT_TIMEOUT)
        )
    return behavior._replace(
        fault=Fault(TaskState.STARTING, 6, TaskState.RUNNING, "it is unhealthy", Reason.UNHEALTHY),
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

    def remove(self) -> None:
        self.data.clear()
        self._handoff_count = 0  # a real node forgets its handover too

    def remove_from(self, node: str) -> None:
        self.data.pop(node, None)
        if not self.data:
            self.remove()

    def copy_rows(self, node: str, rows: frozenset[str]) -> None:
        """Fill the volume before it has a placement."""
        self._rows.append(rows)
        self.data[node] = NodeData(0, len(self._rows) - 1)


class World(Simulation):
    def __init__(self) -> None:
        self.keep_values = partial(keep_rotated_values, VAULT)
        self.powered_off: set[str] = set()
        self.older_nodes: set[str] = set()  # which report no reasons
        self.running_tasks: dict[str, Task] = {}
        self.started: list[Container] = []
        self._outages = {stack: Outage() for stack in STACKS}
        self.volumes: dict[str, RowVolume] = {}
        self.uploaded_files: dict[str, str] = {}  # the text of ./site/release, by tag
        self.project_files: dict[str, str] = {}  # the same in the volume, by stack
        self.observers: list[Callable[[CommitEvent], None]] = []
        self.node_agents: list[Callable[[], None]] = []  # which run before the events of each moment
        self._containers: dict[str, Container] = {}
        self._transitions: dict[str, tuple[Task, Transition]] = {}
        self._sync_at: datetime | None = None
        super().__init__()
        for node in NODES:
            self.add_node(node)

    def add_node(self, id: str, cpus: int = 4, labels: dict[str, str] | None = None) -> None:
        super().add_node(id, cpus, labels)
        node = self.view.get(Node, id)
        description = replace(node.description, host_paths={READ_ONLY_PATH: PATH_NON_EMPTY})
        self.commit(PutObject(replace(node, description=description)))

    def add_arm_node(self, id: str, availability: str = "active") -> None:
        """Add a manager that reports arm64."""
        node = self.view.get(Node, NODES[0])
        description = replace(
            node.description, hostname=id, platform=Platform(os="linux", architecture="aarch64"), volumes=None
        )
        spec = NodeSpec(role="manager", availability=availability)
        self.commit(PutObject(Node(id=id, spec=spec, description=description, status=NodeStatus(state="ready"))))

    def container(self, task: Task) -> Container:
        if task.id not in self._containers:
            spec = task_spec(self.view, task).container_spec
            secrets = [self.view.get(Secret, each.secret_id) for each in spec.secrets]
            configs = [self.view.get(Config, each.config_id) for each in spec.configs]
            require(all((*secrets, *configs)), "files-exist", f"a secret or config of {task.name} was deleted")
            self._containers[task.id] = parse_environment(spec.env)._replace(
                image=spec.image.rpartition(":")[2].lstrip("f"),  # a tag, or a digest from builder.py
                secret="".join(bytes(VAULT.unseal_secret(each).spec.data).decode() for each in secrets),
                config="".join(bytes(each.spec.data).decode() for each in configs),
            )
        return self._containers[task.id]

    def behavior(self, task: Task) -> Behavior:
        if task.desired_state is TaskState.REMOVE and task.status.state is TaskState.ASSIGNED:
            return Behavior()  # it was removed before its node received it, so it never gets a container
        behavior = behavior_of(self.container(task), task_spec(self.view, task).container_spec.healthcheck is not None)
        behavior = behavior._replace(network_use=self._network_use(task))
        behavior = self._with_slow_stop(task, behavior)
        fault = behavior.fault
        if task.node_id in self.older_nodes and fault and fault.reason:
            return behavior._replace(fault=fault._replace(error=OLDER_ERRORS[fault.reason], reason=""))
        return behavior

    def _with_slow_stop(self, task: Task, behavior: Behavior) -> Behavior:
        is_replaced = task.stop_reason in (StopReason.UPDATE, StopReason.ROLLBACK)
        if not is_replaced or not can_outlast_overlap_delay(task_spec(self.view, task)):
            return behavior
        if self.container(task).role == "worker":
            return behavior._replace(work_time=FINISHING_TIME)
        return behavior._replace(request_time=FINISHING_TIME) if task.request_deadlines else behavior

    def _network_use(self, task: Task) -> NetworkUse | None:
        """Every long-running container listens, as a worker does for its metrics."""
        role = self.container(task).role
        if role == "migrate":
            return None
        return NetworkUse(ports=(5432 if role == "db" else 80,))

    def _find_services(self, stack: str, role: str) -> list[Service]:
        services = self.view.find(Service, "stack", stack)
        return [each for each in services if parse_environment(each.spec.task_template.container_spec.env).role == role]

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
        for observe in self.observers:
            observe(event)
        for change in event.changes:
            violations = [*find_transition_violations(change)]
            require(not violations, "store-is-consistent", violations)
            match change.object:
                case Task(id=id):
                    self._follow_task(id, change.after)
                case Service() as service:
                    self._observe_service(service, is_new=change.before is None)
                case Stack():
                    for task in self.running_tasks.values():
                        self._deliver_files(task, is_starting=False)
                case VolumePlacement() | Volume():
                    self._schedule_sync()

    def take_outages(self) -> dict[str, Outage]:
        outages = self._outages
        self._outages = {stack: Outage() for stack in STACKS}
        for service in self.view.all(Service):
            self._observe_service(service, is_new=False)
        for task in self.running_tasks.values():
            self._observe_container(self.container(task), stops_first=False)
        return outages

    def _observe_service(self, service: Service, *, is_new: bool) -> None:
        config = service.spec.update_config
        has_order = config is not None and (config.order or not keeps_omitted_defaults(service.spec))
        starts_first = config.order == "start-first" if has_order else bool(service.spec.web)
        stops_first = is_new or not starts_first
        self._observe_container(
            parse_environment(service.spec.task_template.container_spec.env), stops_first=stops_first
        )

    def _observe_container(self, container: Container, *, stops_first: bool) -> None:
        outage = self._outages.get(container.stack, Outage())  # that of data_project.py has no site
        outage.has_fault |= bool(container.fault)
        if container.role == "web" and (stops_first or container.volume):
            outage.may_stop_first = True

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
        self._check_finishing_neighbors(task)
        if not container.volume:
            return
        self._deliver_files(task, is_starting=True)
        databases = map(self.container, self.find_running(container.stack, "db"))
        require(all(other.volume != container.volume for other in databases), "one-writer", container)
        volume = self.volume_of(task)
        volume.write_rows(task.node_id, volume.read_rows(task.node_id))
        self._schedule_sync()

    def _check_finishing_neighbors(self, task: Task) -> None:
        """On its node, a task starts next to at most one task of its slot that has outlasted its signal, and only without data."""
        place = (task.service_id, task.slot, task.node_id)
        neighbors = (
            each for each in self.running_tasks.values() if (each.service_id, each.slot, each.node_id) == place
        )
        working = [self.container(each) for each in neighbors if each.status.finishing == Finishing.WORK]
        if working:
            has_data = self.container(task).volume or working[0].volume
            require(len(working) == 1 and not has_data, "one-finishing-task", working)

    def _deliver_files(self, task: Task, *, is_starting: bool) -> None:
        """Stand in for worker/agent/paths/project_mounts.py."""
        service = self.view.get(Service, task.service_id)
        if service is None or not should_task_run(task):
            return
        spec = task_spec(self.view, task)
        generations = path_files.find_task_generations(self.view, service, spec) or {}
        for volume, image in project_volume_images(spec).items():
            is_current = generations[volume].image == image if volume in generations else is_starting
            if image and is_current:
                self.project_files[self.container(task).stack] = self.uploaded_files[image.rpartition(":")[2]]

    def volume_of(self, task: Task) -> RowVolume:
        container = self.container(task)
        name = f"{container.stack}_{container.volume}"
        return self.volumes.setdefault(name, RowVolume(self, name))

    def find_running(self, stack: str, role: str) -> list[Task]:
        return [task for task in self.running_tasks.values() if self.container(task)[:2] == (stack, role)]

    def find_entry_tasks(self, stack: str) -> list[Task]:
        """Return the tasks whose routes and ports lead to a working site."""
        site = self.find_serving(stack)
        return [*site, *self.find_serving(stack, "proxy")] if site else []

    def _refuses_connections(self, stack: str) -> bool:
        """Return whether a task of the site is stopping for its replacement, while its VIP holds nothing."""
        for site in self._find_services(stack, "web"):
            specs = filter(None, (site.spec, site.previous_spec))
            if not all(runtime_policy(spec.labels).guards_updates for spec in specs):
                continue  # `stack deploy` keeps Swarm's behavior
            tasks = self.view.find(Task, "service", site.id)
            listening = (task for task in tasks if task.status.state is TaskState.RUNNING and task.status.network_use)
            is_leaving = not all(map(should_task_run, listening))
            is_replaced = any(should_task_run(task) and not task.consecutive_restarts for task in tasks)
            if is_leaving and is_replaced and not holds.find_held_ports(self.view, site):
                return True
        return False

    def find_serving(self, stack: str, role: str = "web") -> list[Task]:
        ready = (task for task in self.find_running(stack, role) if task.status.healthy)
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
            for stack, outage in self._outages.items():
                outage.current = (
                    0 if self.find_serving(stack) else outage.current + (next_at - self.now).total_seconds()
                )
                if 0 < outage.current < MAX_HOLD_TIME.total_seconds() and self._refuses_connections(stack):
                    outage.has_refused = True
                outage.longest = max(outage.longest, outage.current)
            self.now = next_at
            self._run_due_events()

    def _run_due_events(self) -> None:
        for reconcile in self.node_agents:
            reconcile()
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
            if before.pending_removal:
                is_unfinished = True
                self._remove_volume(volume)
                continue
            volume.data.setdefault(before.primary, NodeData(before.epoch, 0))
            volume.replicate()
            volume.report_state()
            is_unfinished |= bool(before.move_target) or volume.placement.replicas != before.replicas
            is_unfinished |= volume.placement.epoch != before.epoch
        self._sync_at = self.now + SYNC_TIME if is_unfinished else None

    def _remove_volume(self, volume: RowVolume) -> None:
        if volume.writers():
            return
        volume.remove()
        volume.report_state()
        if requests := self.view.find(Volume, "name", volume.name):
            self.commit(*map(DeleteObject, requests))
            self.settle()

    def finish_restores(self) -> None:
        for restore in active_restores(self.view):
            if not find_restore_blockers(self.view, restore):
                volume = self.volumes[restore.volume]
                require(not volume.writers(), "one-writer", f"{restore.volume} is restored while it is in use")
                volume.write_rows(restore.node_id, volume.backup)
                self.commit(*finish_restore(self.view, restore))
                self.settle()

    def kill(self, *tasks: Task, reason: Reason = Reason.NONZERO_EXIT) -> None:
        changes = []
        for task in tasks:
            status = TaskStatus(state=TaskState.FAILED, err="task: non-zero exit (137)")
            if reason == Reason.NODE_SHUT_DOWN and task.job_iteration is None:
                status = TaskStatus(state=TaskState.SHUTDOWN, stop_reason=StopReason.NODE_SHUTDOWN.value)
            if reason != Reason.NONZERO_EXIT and task.node_id not in self.older_nodes:
                status = status.with_reason(reason)
            if task.desired_state.order > TaskState.COMPLETE.order:
                status = TaskStatus(state=TaskState.SHUTDOWN)
            changes.append(PutObject(Transition(status).apply(task, self.now)))
        if changes:
            self.commit(*changes)

    def stop_container(self, task: Task) -> None:
        state = TaskState.COMPLETE if should_task_run(task) else TaskState.SHUTDOWN
        self.commit(PutObject(Transition(TaskStatus(state=state)).apply(task, self.now)))

    def set_release(self, id: str, *, is_older: bool, is_manager: bool = False) -> None:
        """Change the task statuses that the node reports. The control loops are always those of this release."""
        self.older_nodes = self.older_nodes | {id} if is_older else self.older_nodes - {id}
        node = self.view.get(Node, id)
        if is_manager:
            self.commit(PutObject(replace(node, spec=replace(node.spec, role="manager"))))

    def drop_newer_fields(self) -> None:
        for kind in (Stack, Service, Task, VolumePlacement, SlotPin):
            if changes := [PutObject(older_release.without_newer_fields(each)) for each in self.view.all(kind)]:
                self.commit(*changes)

    def report_network_use(self, node: str) -> None:
        """Stand in for worker/agent/readiness/network_watch.py, which also scans the tasks that an older release started."""
        for task in self._started_tasks(node):
            if task.status.state is TaskState.RUNNING and not task.status.network_use:
                status = replace(task.status, network_use=self._network_use(task))
                self.commit(PutObject(Transition(status).apply(task, self.now)))

    def reboot(self, node: str, seconds: float) -> None:
        self.disconnect(node, seconds)
        self.kill(*self._started_tasks(node), reason=Reason.NODE_FAILED)
        self._reconnect(node)

    def partition(self, node: str, seconds: float, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Isolate the node. Its containers survive, unless they were replaced or their volume has failed over."""
        self.disconnect(node, seconds)
        meanwhile()
        self.kill(*(task for task in self._started_tasks(node) if not should_task_run(task)))
        self._reconnect(node)

    def shut_down(self, node: str, seconds: float) -> None:
        """Stand in for worker/agent/shutdown.py."""
        self._hand_over(node, loses_quorum=False)
        self.disconnect(node, seconds)
        self._boot(node)

    def shut_down_only_manager(self, node: str, seconds: float) -> None:
        """Shut a node down together with the control loops. Whatever has not started elsewhere by then stays down."""
        primaries = {each.id: each.primary for each in self.view.all(VolumePlacement) if not each.move_target}
        self._hand_over(node, loses_quorum=True)
        if self.view.get(Node, node).spec.availability == "active":
            moved = [
                each.spec.name
                for each in self.view.all(VolumePlacement)
                if each.primary != node == primaries.get(each.id)
            ]
            require(not moved, "volumes-stay-without-quorum", moved)

        self.powered_off.add(node)
        self._follow_node(node)
        for stack, outage in self._outages.items():
            if not self.find_serving(stack):
                outage.current += seconds
                outage.longest = max(outage.longest, outage.current)
        self.now += timedelta(seconds=seconds)
        self.change_leader()
        self._boot(node)

    def _hand_over(self, node: str, *, loses_quorum: bool) -> None:
        self._set_shutdown(node, NodeShutdown(evacuating=True, loses_quorum=loses_quorum))
        self.run(EVACUATION_TIME, lambda: not list_pending_evacuations(self.view, node))
        self._set_shutdown(node, NodeShutdown(loses_quorum=loses_quorum))
        self._sync_volumes()

        final_syncs = {}
        for placement in self.view.find(VolumePlacement, "primary", node):
            replicas = [state.taken_at for id, state in placement.states.items() if id != node]
            if replicas:
                final_syncs[placement.spec.name] = max(replicas)
        self._set_shutdown(node, NodeShutdown(loses_quorum=loses_quorum, final_syncs=final_syncs))

    def _boot(self, node: str) -> None:
        self.kill(*self._started_tasks(node), reason=Reason.NODE_SHUT_DOWN)
        self._set_shutdown(node, None)
        self._reconnect(node)

    def _set_shutdown(self, id: str, shutdown: NodeShutdown | None) -> None:
        node = self.view.get(Node, id)
        self.commit(PutObject(replace(node, status=replace(node.status, shutdown=shutdown))))

    def _started_tasks(self, node: str) -> list[Task]:
        return [task for task in self.view.find(Task, "node", node) if task.status.state in STARTED]

    def disconnect(self, node: str, seconds: float) -> None:
        self.powered_off.add(node)
        self._follow_node(node)
        self.run(min(seconds + 3, NODE_DOWN_AFTER))
        if seconds > NODE_DOWN_AFTER:
            self.set_node(node, state="down")
            self.run(seconds - NODE_DOWN_AFTER)

    def _reconnect(self, node: str) -> None:
        self.powered_off.remove(node)
        self.set_node(node, state="ready")
        self._follow_node(node)
        self._schedule_sync()
        self.run(3)

    def _follow_node(self, node: str) -> None:
        for task in self.view.find(Task, "node", node):
            self._follow_task(task.id, task)
