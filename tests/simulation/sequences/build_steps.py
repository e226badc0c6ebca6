"""Checks that the build of a teammate, of another stack or of an abandoned commit reaches no service and no one-off command."""

import json
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.harness.git_repository import GitRepository
from tests.simulation.sequences.builder import OUTSIDE_REGISTRY
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Result, Target
from tests.simulation.sequences.user import StackUser

ARM_NODE = "arm"
UNRELEASED = 987654321  # the end of the image's digest
DOCKERFILE = f"FROM scratch\nLABEL image={UNRELEASED}\n"


class BuildSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_foreign_build(self, command: str) -> None:
        """Let a teammate build a branch, and then "run", "create", "publish", deploy with "no-build", or deploy with "up"."""
        self._user.do_heal()
        self._build_branch()
        self._check_build_is_ignored(command)

    def do_staging_build(self, command: str) -> None:
        """Build other code under the same tags, in this checkout but for another stack. Continue as `foreign-build` does."""
        user = self._user
        user.do_heal()
        with TemporaryDirectory(dir=user.directory.parent) as context:
            Path(context, "Dockerfile").write_text(DOCKERFILE)
            names = (service["Spec"]["Name"].replace("_", "-") for service in user.deployed().values())
            file = user.directory / "staging.json"
            file.write_text(json.dumps({"services": {name: {"image": name, "build": context} for name in names}}))
            self._build("-p", "staging", "-f", file.name)
            file.unlink()
        self._check_build_is_ignored(command)

    def do_abandoned_build(self) -> None:
        """Build a commit, revert it, and run a command."""
        user = self._user
        if user.file.build != "yes":
            return  # the second user's project has no Dockerfile

        user.do_heal()
        released = (user.directory / "Dockerfile").read_text()
        repository = GitRepository(user.directory)
        repository.commit({"Dockerfile": DOCKERFILE})
        self._build()
        repository.commit({"Dockerfile": released})
        self._check_build_is_ignored("run")
        shutil.rmtree(user.directory / ".git")

    def do_arm_manager_up(self) -> None:
        """Deploy changed code through an arm64 manager that has just joined, and drain it. No service may change its platform."""
        user = self._user
        user.do_heal()
        if user.file.build != "yes" or self._target.world.older_nodes:
            return

        world = self._target.world
        builder = self._target.daemon.builder
        manager = builder.node_id
        world.add_arm_node(ARM_NODE)
        builder.node_id = ARM_NODE
        user.do_edit("release", "next")
        user.do_up()
        builder.node_id = manager

        require("arm64" not in json.dumps(self._specs()), "deploy-keeps-platform", self._specs())
        world.set_node(ARM_NODE, availability="drain")
        self._target.wait(45)

    def _check_build_is_ignored(self, command: str) -> None:
        user = self._user
        before = self._specs()
        commands = {
            "run": ("compose", "run", "--detach", user.file.names.get("migrate", "")),
            "create": ("compose", "create"),
            "no-build": ("up", "--wait", "--no-build"),
            "up": ("up", "--wait"),
        }
        if command == "run" and "migrate" not in user.file.names:
            return  # the other services never exit
        result = self._publish() if command == "publish" else user.shoal(*commands[command])

        is_used = str(UNRELEASED) in json.dumps(self._target.get("/services"))
        is_used |= command == "publish" and str(UNRELEASED) in result.output
        is_unchanged = before == self._specs()
        require(user.is_acceptable(result) and is_unchanged and not is_used, "foreign-build-is-ignored", result.output)
        require("your file" not in result.output, "deployed-dependencies-match", result.output)
        self._target.wait(45)

    def _publish(self) -> Result:
        """Run `compose push` with `image` names that select the same builds as no name does."""
        user = self._user
        images = {
            user.file.names[role]: {"image": f"{OUTSIDE_REGISTRY}/{service['Spec']['Name'].replace('_', '-', 1)}"}
            for role, service in user.deployed().items()
            if role != "db"
        }
        file = user.directory / "published.json"
        file.write_text(json.dumps({"services": images}))
        result = user.shoal("compose", "-f", "compose.yaml", "-f", file.name, "push")
        file.unlink()
        expected = len(images) if user.file.build == "yes" else 0
        require(result.output.count("published sha256") == expected, "foreign-build-is-ignored", result.output)
        return result

    def _build_branch(self) -> None:
        user = self._user
        files = user.file.files() | {"Dockerfile": DOCKERFILE}
        with TemporaryDirectory(dir=user.directory.parent) as directory:
            for name, text in files.items():
                path = Path(directory, name)
                path.parent.mkdir(exist_ok=True)
                path.write_text(text)
            self._build(directory=Path(directory))

    def _build(self, *options: str, directory: Path | None = None) -> None:
        result = self._user.shoal("compose", *options, "build", directory=directory)
        require(result.code == 0, "build-succeeds", result.output)

    def _specs(self) -> dict[str, dict]:
        return {role: service["Spec"] for role, service in self._user.deployed().items()}
