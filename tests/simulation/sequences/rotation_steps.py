"""Checks that no rollback of code restores a value that was rotated later, or replaces a working task to apply it."""

from tests.simulation.sequences.checks import RECOVERY_TIME, container_of, role_of
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser


class RotationSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_rotate(self, during: str, value: str) -> None:
        """Apply a value during a "canary", during a "failure" or after a "success", and return to the earlier release."""
        user = self._user
        if during == "canary":
            user.file = user.file.edit("canary", "yes").edit("replicas", "2")
        if not user.file.is_guarded:
            user.do_edit("rollout", "none")
        user.do_heal()
        earlier = user.file.container("web")
        number = user.checks.revisions()[-1]["Number"]

        serving = self._site_tasks()

        user.do_edit("release", "next")
        if during == "failure":
            user.do_edit("fault", "web-crash")
            user.do_interrupt("KILL", "0.2", "up")
        elif during == "canary":
            user.do_detach()
        else:
            user.do_up()
        user.shoal("env", "set", f"STORED=rotated{value}", "--apply")

        if during == "failure":
            self._apply_to_remaining_tasks(serving)
        else:
            rejection = ("service", "rollback", f"{earlier.stack}_{earlier.name}")
            result = user.shoal(*(rejection if during == "canary" else ("rollback", "--to", str(number))))
            require(user.is_acceptable(result), "rollback-succeeds", result.output)
            user.do_approve()
        self._check_site(earlier.release, f"STORED=rotated{value}")

    def do_split_secret(self) -> None:
        """Give only the site a new secret, deploy the next release, and return to the revision in which the worker had the old one."""
        user = self._user
        user.do_heal()
        user.do_edit("secret", "next")
        result = user.shoal("up", "--wait", "--no-deps", user.file.web)
        require(user.is_acceptable(result), "partial-up-succeeds", result.output)
        user.do_approve()
        number = user.checks.revisions()[-1]["Number"]
        expected = {(each.role, each.secret) for each in user.checks.servers() if each.role != "web"}
        expected.add(("web", user.file.secret))

        user.do_edit("release", "next")
        user.do_up()
        result = user.shoal("rollback", "--to", str(number))
        require(user.is_acceptable(result), "rollback-succeeds", result.output)
        user.do_approve()
        user.checks.eventually(
            lambda: {(each.role, each.secret) for each in user.checks.servers()} == expected, "rollback-to-is-exact"
        )
        user.do_up()

    def _site_tasks(self) -> set[str]:
        return {task["ID"] for task in self._user.checks.running_tasks() if role_of(task["Spec"]) == "web"}

    def _apply_to_remaining_tasks(self, before: set[str]) -> None:
        """A task that has outlived the failed update keeps its value, which must be reported, until the user applies the new one."""
        user = self._user
        self._target.wait(30)
        if before.isdisjoint(self._site_tasks()):
            return
        listing = user.shoal("env", "ls").output
        require("STORED" in listing.partition("Not applied yet")[2], "rollback-keeps-rotation", listing)
        result = user.shoal("env", "apply")
        require(user.is_acceptable(result), "apply-succeeds", result.output)
        user.do_approve()

    def _check_site(self, release: str, entry: str) -> None:
        checks = self._user.checks

        def has_kept_value() -> bool:
            specs = [task["Spec"] for task in checks.running_tasks() if role_of(task["Spec"]) == "web"]
            releases = {container_of(spec).release for spec in specs}
            return releases == {release} and all(entry in spec["ContainerSpec"]["Env"] for spec in specs)

        checks.eventually(has_kept_value, "rollback-keeps-rotation", RECOVERY_TIME)
