"""Checks that a rotated password reaches the imported value that is built from it, and that a first commit keeps one from a shell."""

import os
from unittest.mock import patch

from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser


class ReferenceSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_rotate_reference(self, how: str, value: str) -> None:
        """Change the password, and deliver it by "apply", by "up", or by a deploy after "down". An odd value is defined after its use."""
        user = self._user
        file = user.directory / "references.env"
        lines = [f"PASSWORD=old{value}", "STORED=url-${PASSWORD}"]
        if int(value) % 2:
            lines.reverse()
        file.write_text("\n".join(lines))
        result = user.shoal("env", "import", file.name)
        file.unlink()
        require(result.code == 0, "variable-is-stored", result.output)
        user.do_heal()

        if how == "down":
            user.do_down()
        result = user.shoal("env", "set", f"PASSWORD=new{value}", *(["--apply"] if how == "apply" else []))
        require(user.is_acceptable(result), "variable-is-stored", result.output)
        if how == "apply":
            user.check_deployed(user.file, "apply-is-exact")
        else:
            user.do_up()

        environment = user.deployed()["web"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        require(f"STORED=url-new{value}" in environment, "rotation-reaches-references", environment)

    def do_follow_shell_value(self, value: str) -> None:
        """Deploy a new stack with a password from the shell. Its first followed commit must fail until it is confirmed."""
        user = self._user
        user.turn_strict_on()
        user.do_heal()
        user.do_down()
        file = user.directory / "web.env"
        file.write_text("WEB_KEY=${SHELL_KEY}")
        with patch.dict(os.environ, SHELL_KEY=value):
            user.do_up("--yes")
        before = user.deployed()["web"]["Spec"]

        url = self._target.push(user.file.stack, user.file.files() | {file.name: file.read_text()})
        user.follow(url)
        result = user.shoal("stack", "sync")
        is_kept = before == user.deployed()["web"]["Spec"]
        is_used = f"WEB_KEY={value}" in before["TaskTemplate"]["ContainerSpec"]["Env"]  # unless web.env is imported
        if is_used:
            require(is_kept and "SHELL_KEY" in result.output, "first-commit-keeps-shell-value", result.output)
            result = user.shoal("stack", "sync", "--yes")
            require(before != user.deployed()["web"]["Spec"], "confirmed-commit-is-deployed", result.output)

        file.unlink()
        user.do_down()
        user.do_up("--yes")
