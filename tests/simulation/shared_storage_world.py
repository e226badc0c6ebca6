"""Extends the fencing simulation by a sole writer of shared storage, which only the managers' acknowledgments keep running.

The managers' orphan loop, the worker's `TaskLeases` and the watchdog are production code.
"""

from __future__ import annotations

from pathlib import Path
from typing import cast

from msgspec.structs import replace

from common.model import ContainerSpec, Task, TaskSpec, TaskState, TaskStatus
from common.model.shared import Driver, Mount, VolumeOptions
from manager.loops.tasks.orphans import OrphanedTaskLoop
from manager.store.base import PutObject
from tests.simulation.fencing_world import FencingWorld, Manager, Session, Worker
from worker.storage.fencing import task_leases
from worker.storage.fencing.deadline_file import FencingDeadline
from worker.storage.fencing.guard import FencingWatchdog

_NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs", "device": ":/files"}))
_TEMPLATE = TaskSpec(container_spec=ContainerSpec(mounts=[Mount(type="volume", source="files", volume_options=_NFS)]))


class SharedWorker(Worker):
    """`shared_writer` is the ID of the task whose container runs, or "". An old release ignores leases."""

    def __init__(self, world: FencingWorld, name: str) -> None:
        self.shared_writer = ""
        self.stored_tasks: list[Task] = []
        self._deadline_start = 0.0  # in the deadline file
        self._shared_watchdog = FencingWatchdog(lambda deadline: None, self._kill_shared_writer)
        super().__init__(world, name)

    def start(self) -> None:
        super().start()
        self._task_leases = task_leases.TaskLeases()
        self._task_leases.assign(self.stored_tasks, 0.0)

    def reboot(self) -> None:
        self.shared_writer = ""
        self._deadline_start = 0.0
        super().reboot()

    def _kill_shared_writer(self, deadline: FencingDeadline) -> bool:
        self.shared_writer = ""
        return False

    def step(self) -> None:
        duration = task_leases.TASK_LEASE_DURATION
        deadline = FencingDeadline(duration, duration, 15, "", "files", "")
        self._shared_watchdog.enforce_deadlines([(self._deadline_start, deadline)], self.clock())
        super().step()
        if self.is_responsive:
            self._step_shared_daemon()

    def _step_shared_daemon(self) -> None:
        # A restarted daemon inherits the start from the deadline file.
        last_ack = max(self.lease_clock.last_acked_heartbeat, self._deadline_start)
        lease_id = "" if self.is_old_release else self._task_leases.find_active_lease(self.shared_writer, last_ack)
        self._deadline_start = last_ack if lease_id else 0.0

        session = self.session
        if session and self.world.rng.random() < 0.2:
            self.world.send(self, session.manager, lambda: self._on_report(session, lease_id), after=self)

    def _on_report(self, session: Session, lease_id: str) -> None:
        """Handle the node's description on the manager, which responds with the node's tasks."""
        manager = session.manager
        node = manager.state.nodes[self.name]
        description = replace(node.description, confirmed_leases=[lease_id] if lease_id else [])
        if description != node.description:
            self.world.commit(manager, [replace(node, description=description)], leading=False)
        tasks = [*manager.view().find(Task, "node", self.name)]
        self.world.send(manager, self, lambda: self._on_tasks(session, tasks), after=session)

    def _on_tasks(self, session: Session, tasks: list[Task]) -> None:
        if self.session is session:
            self.stored_tasks = tasks
            self._task_leases.assign(tasks, self.clock())


class SharedStorageWorld(FencingWorld):
    """A successor starts the moment that the managers give up on a task, or learn of its exit."""

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder, ["60s", "60s"])
        self.replacements = 0  # of tasks on silent nodes
        self._task_id = ""
        self._start_task(self.shared_workers[1])

    def create_worker(self, name: str) -> Worker:
        return SharedWorker(self, name)

    @property
    def shared_workers(self) -> list[SharedWorker]:
        return cast(list[SharedWorker], self.workers)

    @property
    def task(self) -> Task:
        return self.states[-1].view().get(Task, self._task_id)

    def _start_task(self, worker: SharedWorker) -> None:
        id = self._task_id = worker.shared_writer = f"task{len(self.states)}"
        running = TaskState.RUNNING
        task = Task(id=id, node_id=worker.name, spec=_TEMPLATE, status=TaskStatus(state=running), desired_state=running)
        self._commit_now(replace(task, is_exclusive=True, lease_id=id))

    def _commit_now(self, task: Task) -> None:
        self.states.append(self.states[-1].with_objects([task]))

    def change_lease(self) -> None:
        """End the lease or begin a new one, as a change of the managers' number does."""
        self._commit_now(replace(self.task, lease_id="" if self.task.lease_id else f"lease{len(self.states)}"))

    def step(self) -> None:
        super().step()
        for manager in self.managers:
            if manager.leader_term and manager.is_running and self.rng.random() < 0.5:
                self._reconcile_orphans(manager)
        self._replace_ended_task()

        writers = [worker.name for worker in self.shared_workers if worker.shared_writer and worker.is_running]
        assert len(writers) < 2, f"{' and '.join(writers)} write to shared storage concurrently at {self.now:.1f} s"

    def _reconcile_orphans(self, manager: Manager) -> None:
        changes = OrphanedTaskLoop(manager.liveness.heartbeat_age).reconcile(manager.view(), self.task.node_id)
        if objects := [change.object for change in changes if isinstance(change, PutObject)]:
            self.commit(manager, objects)

    def _replace_ended_task(self) -> None:
        task = self.task
        owner = cast(SharedWorker, self.find_worker(task.node_id))
        has_reported_exit = not owner.shared_writer and owner.session is not None and owner.is_responsive
        others = [worker for worker in self.shared_workers if worker is not owner and worker.is_responsive]
        if not others or not (task.status.state.terminal or has_reported_exit):
            return

        self.replacements += task.status.state.terminal
        self._commit_now(replace(task, status=TaskStatus(state=TaskState.ORPHANED), lease_id=""))
        self._start_task(self.rng.choice(others))
