"""Checks that a deploy replaces the tasks into which a remote `watch` synced files. This requires virtual time."""

from tests.simulation.sequences.checks import CLUSTER, RECOVERY_TIME, role_of
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser


class WatchSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_watch(self, then: str) -> None:
        """Record a sync into the site's tasks, "scale" it, "constrain" it or do "nothing", and deploy."""
        user = self._user
        user.do_heal()

        synced = self._site_tasks()
        for task_id, service_id in synced.items():
            self._target.post(f"{CLUSTER}/services/{service_id}/synced?task={task_id}", None)
        if then == "scale":
            user.do_scale("3")
        elif then == "constrain":
            service = f"{user.file.stack}_{user.file.web}"
            user.shoal("service", "update", "--constraint-add", "node.labels.retired!=true", service)

        output = user.shoal("plan").output
        require(not synced or "synced by watch" in output, "up-restores-synced-files", output)
        user.do_heal()
        user.checks.eventually(
            lambda: synced.keys().isdisjoint(self._site_tasks()), "up-restores-synced-files", RECOVERY_TIME
        )

    def _site_tasks(self) -> dict[str, str]:
        """Map task IDs to their service's ID."""
        tasks = self._user.checks.running_tasks()
        return {task["ID"]: task["ServiceID"] for task in tasks if role_of(task["Spec"]) == "web"}
