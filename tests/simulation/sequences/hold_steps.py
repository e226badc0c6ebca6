"""Runs a backup script's `docker stop` and `docker start` on a task's container. This requires virtual time."""

from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task
from common.protocol import task_start
from common.reasons import Reason
from manager.state.tasks.slots import should_task_run
from manager.store.indices import slot_key
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster


class HoldSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_docker_stop(self, role: str) -> None:
        """Hold a container of a settled stack, and start it again. Any other exits with 0, and its restart policy applies."""
        world = self._target.world
        is_settled = self._user.checks.is_settled()
        if role == "web":
            self._user.checks.record_web_kill()

        for task in world.find_running(self._user.file.stack, role)[:1]:
            service = world.view.get(Service, task.service_id)
            can_hold = service and runtime_policy(service.spec.labels).honors_manual_stops
            if is_settled and can_hold and should_task_run(task) and task.node_id not in world.older_nodes:
                self._hold(service, task)
            else:
                world.stop_container(task)
        self._target.wait(2)

    def _hold(self, service: Service, task: Task) -> None:
        world = self._target.world

        def is_slot_filled() -> bool:
            return any(map(should_task_run, world.view.find(Task, "slot", slot_key(task))))

        world.kill(task, reason=Reason.STOPPED_BY_USER)
        self._target.wait(5)
        self._target.kill_leader()
        self._target.wait(10)
        require(not is_slot_filled(), "held-container-stays-stopped", task.name)
        held = world.view.get(Service, service.id)
        require(held.spec == service.spec, "hold-causes-no-rollback", task.name)

        self._target.post(task_start.PATH.format(id=service.id, task=task.id), None)
        self._target.wait(10)
        require(is_slot_filled(), "docker-start-ends-hold", task.name)
