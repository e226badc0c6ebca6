"""Checks that a teammate's build reaches no service and no one-off command."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser

UNRELEASED = 987654321  # the end of the image's digest


class BuildSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_foreign_build(self, command: str) -> None:
        """Let a teammate build a branch, and then "run", "create", deploy with "no-build", or deploy with "up"."""
        user = self._user
        user.do_heal()
        self._build_branch()

        before = self._specs()
        commands = {
            "run": ("compose", "run", "--detach", user.file.names.get("migrate", "")),
            "create": ("compose", "create"),
            "no-build": ("up", "--wait", "--no-build"),
            "up": ("up", "--wait"),
        }
        if command == "run" and "migrate" not in user.file.names:
            return  # the other services never exit
        result = user.shoal(*commands[command])

        is_used = str(UNRELEASED) in json.dumps(self._target.get("/services"))
        is_unchanged = before == self._specs()
        require(user.is_acceptable(result) and is_unchanged and not is_used, "foreign-build-is-ignored", result.output)
        self._target.wait(45)

    def _build_branch(self) -> None:
        user = self._user
        files = user.file.files() | {"Dockerfile": f"FROM scratch\nLABEL image={UNRELEASED}\n"}
        with TemporaryDirectory(dir=user.directory.parent) as directory:
            for name, text in files.items():
                path = Path(directory, name)
                path.parent.mkdir(exist_ok=True)
                path.write_text(text)
            result = user.shoal("compose", "build", directory=Path(directory))
        require(result.code == 0, "build-succeeds", result.output)

    def _specs(self) -> dict[str, dict]:
        return {role: service["Spec"] for role, service in self._user.deployed().items()}
