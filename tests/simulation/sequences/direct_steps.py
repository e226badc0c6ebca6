"""Performs the steps that change a stack without `shoal up`."""

import json
import re

from tests.simulation.sequences.checks import container_of
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import DIRECT_UPDATE, ENVIRONMENT_FIELDS
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser


class DirectSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user
        self._checks = user.checks

    def do_service_update(self, role: str, change: str) -> None:
        """Update a service with a new "env", by "force", or with a version that will "crash"."""
        service = self._user.deployed().get(role)
        if service is None or self._checks.stopped - {role} or not self._checks.has_worked:
            return  # the update could wait forever for a dependency
        was_settled = self._checks.is_settled()
        if change == "crash" and not (was_settled and _rolls_back(service)):
            return

        flags = ["--force"] if change == "force" else ["--env-add", f"{DIRECT_UPDATE}={service['Version']['Index']}"]
        if change == "crash":
            broken = container_of(service["Spec"]["TaskTemplate"])._replace(fault="crash")
            flags += ["--env-add", f"APP={'|'.join(broken[: len(ENVIRONMENT_FIELDS)])}"]
        if not was_settled:
            flags.append("--detach")
        result = self._user.shoal("service", "update", *flags, service["Spec"]["Name"])

        if change == "crash":
            require(result.code, "bad-update-fails", result.output)
            self._checks.check_withdrawn()
        elif was_settled:
            require(self._user.is_acceptable(result), "good-update-succeeds", result.output)

    def do_maintenance(self, state: str) -> None:
        """Turn it "on" or "off". This requires virtual time, where the checks reach the site behind the page."""
        user = self._user
        for service in user.deployed().values():
            if not service["Spec"].get("Web"):
                continue
            result = user.shoal("service", "maintenance", state, service["Spec"]["Name"])
            shown = [each["Maintenance"] for each in user.checks.status()["Services"] if each["ID"] == service["ID"]]
            require(result.code == 0 and shown == [state == "on"], "maintenance-is-switched", result.output)

    def do_strict(self, state: str) -> None:
        """Turn it "on" or "off". The scopes check that no other command changes it."""
        result = self._user.shoal("stack", "strict", state)
        shown = self._user.shoal("stack", "strict").output.split()
        require(result.code == 0 and shown == [state], "strict-is-switched", result.output)

    def do_emergency(self, change: str, command: str) -> None:
        """Change the site by "scale" or "update", and then "apply" a variable, "run" a command or "restart" the worker."""
        user = self._user
        if not user.checks.is_settled():
            return
        web = user.deployed()["web"]
        if change == "scale":
            result = user.shoal("service", "scale", f"{web['Spec']['Name']}=4")
            require(user.is_acceptable(result), "scale-succeeds", result.output)
        else:
            self.do_service_update("web", "env")

        if command == "apply":
            user.do_variable("apply", f"emergency{web['Version']['Index']}")
        elif command == "restart":
            user.do_restart("worker")
        elif "migrate" in user.file.names and user.deployed_names() == user.file.names:
            user.shoal("compose", "run", "--detach", "--yes", user.file.migrate)
            self._target.wait(45)

    def do_undo_update(self, role: str) -> None:
        """Deploy, update a service directly, and roll the stack back."""
        self._user.do_heal()
        if role in self._user.file.names and self._checks.is_settled():
            self.do_service_update(role, "env")
            result = self._user.shoal("rollback")
            require(self._user.is_acceptable(result), "rollback-succeeds", result.output)
            self._user.check_deployed(self._user.file, "rollback-undoes-update")
            spec = json.dumps(self._user.deployed()[role]["Spec"])
            require(DIRECT_UPDATE not in spec, "rollback-undoes-update", spec)

    def do_service_rollback(self, role: str) -> None:
        """Roll back a finished or unfinished update, or reject a canary."""
        deployed = self._user.deployed()
        targets = {
            key: container_of(each["PreviousSpec"]["TaskTemplate"])
            for key, each in deployed.items()
            if "PreviousSpec" in each
        }
        if role not in targets or any(
            each.is_broken or each.schema for each in targets.values() if each.role in ("web", "worker")
        ):
            return  # the user would request a broken version
        result = self._user.shoal("service", "rollback", deployed[role]["Spec"]["Name"])

        if "Error response from daemon" in result.output:
            require(
                re.search("`shoal rollback|not found|only stored variables", result.output),
                "service-rollback-is-accepted",
                result.output,
            )
            return
        require(self._user.is_acceptable(result), "service-rollback-succeeds", result.output)

        def is_restored() -> bool:
            running = (container_of(task["Spec"]) for task in self._checks.running_tasks())
            return {each for each in running if each.role == role} == {targets[role]}

        self._checks.eventually(is_restored, "service-rollback-is-exact")
        self._check_recorded(deployed)

    def _check_recorded(self, before: dict[str, dict]) -> None:
        """Check that the current revision does not list a service as stable that has just left its definition."""
        revision = self._checks.revisions()[-1]
        after = self._user.deployed(f"&status=true&revision={revision['Number']}")
        for role, service in after.items():
            old = container_of(before[role]["Spec"]["TaskTemplate"])
            was_current = json.dumps("|".join(old[: len(ENVIRONMENT_FIELDS)])) in json.dumps(revision["Project"])
            if was_current and old != container_of(service["Spec"]["TaskTemplate"]):
                require(service["Progress"]["State"] != "stable", "rollback-is-recorded", service["Progress"])

    def do_stack_deploy(self) -> None:
        """Hand the stack to Swarm's rules, and back. A project path would become a host path, and a migration would restart forever."""
        file = self._user.file
        if file.build == "yes":
            return  # `stack deploy` does not build
        if not file.is_good or file.uploads == "path" or "migrate" in file.names:
            return
        self._user.do_up()
        result = self._user.shoal("stack", "deploy", "--prune", "-c", "compose.yaml", file.stack)
        require(result.code == 0, "stack-deploy-succeeds", result.output)
        self._target.wait(30)
        self._checks.check_after_any_step()
        self._user.do_up()

    def do_run(self) -> None:
        """Run the checkout's migration as a one-off command."""
        file = self._user.file
        if "migrate" not in file.names or not self._checks.is_settled():
            return
        before = {role: service["Spec"] for role, service in self._user.deployed().items()}
        self._user.shoal("compose", "run", "--detach", "--no-deps", "--yes", file.migrate)  # even with earlier code
        self._target.wait(45)
        after = {role: service["Spec"] for role, service in self._user.deployed().items()}
        require(before == after, "run-changes-no-service", after)


def _rolls_back(service: dict) -> bool:
    """Return whether a failed update is undone. A spec from `stack deploy` has Swarm's default, which is to pause."""
    if action := service["Spec"].get("UpdateConfig", {}).get("FailureAction"):
        return action == "rollback"
    return "shoal.as-project" in service["Spec"]["Labels"]
