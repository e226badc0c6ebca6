"""Checks that `up` restarts and moves exactly what `plan` said."""

from collections import Counter

from tests.simulation.sequences.checks import container_of
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser

QUIET_TIME = 45  # seconds for earlier moves and restarts to finish


class PlanSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_planned_up(self) -> None:
        user = self._user
        self._target.wait(QUIET_TIME)
        if not user.file.is_good or not user.checks.is_settled():
            user.do_up()
            return

        plan = user.plan()
        before = self._tasks_by_service()
        user.do_up()
        self._target.wait(QUIET_TIME)
        user.do_approve()  # of a restart that follows a dependency
        after = self._tasks_by_service()
        self._check_restarts(plan, before, after)
        self._check_moves(plan, _volume_nodes(before), _volume_nodes(after))

    def _tasks_by_service(self) -> dict[str, list[dict]]:
        tasks = self._user.checks.running_tasks()
        servers = (service for role, service in self._user.deployed().items() if role != "migrate")
        return {each["Spec"]["Name"]: [task for task in tasks if task["ServiceID"] == each["ID"]] for each in servers}

    def _check_restarts(self, plan: dict, before: dict[str, list[dict]], after: dict[str, list[dict]]) -> None:
        planned = Counter(
            {step["Name"]: step.get("Restarts", 0) for step in plan["Steps"] if step["Kind"] == "service"}
        )
        planned.update(plan["IndirectRestarts"])
        for name in sorted(before.keys() & after.keys()):
            stopped = len({task["ID"] for task in before[name]} - {task["ID"] for task in after[name]})
            is_scale_down = stopped == len(before[name]) - len(after[name])
            restarts = 0 if is_scale_down else stopped
            if planned[name]:
                require(
                    restarts == planned[name],
                    "planned-restarts-happen",
                    f"{name}: {restarts} instead of {planned[name]}",
                )
            else:
                require(not restarts, "no-unplanned-restart", name)

    def _check_moves(self, plan: dict, before: dict[str, str], after: dict[str, str]) -> None:
        planned = {move["Volume"]: self._target.get(f"/nodes/{move['Node']}")["ID"] for move in plan["Moves"]}
        for volume in sorted(before.keys() & after.keys()):
            if volume in planned:
                require(after[volume] == planned[volume], "planned-move-happens", f"{volume} is on {after[volume]}")
            else:
                require(after[volume] == before[volume], "no-unplanned-move", volume)


def _volume_nodes(services: dict[str, list[dict]]) -> dict[str, str]:
    nodes = {}
    for task in (task for tasks in services.values() for task in tasks):
        container = container_of(task["Spec"])
        if container.volume:
            nodes[f"{container.stack}_{container.volume}"] = task["NodeID"]
    return nodes
