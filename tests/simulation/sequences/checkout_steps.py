"""Checks that a laptop, a fresh clone and a followed repository produce the same stack, or name the difference."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Result, Target
from tests.simulation.sequences.user import StackUser

ENV_FILES = {"STORED": ".env", "WEB_KEY": "web.env", "WORKER_KEY": "worker.env"}  # untracked, with one variable each
SECRET_FILE = "key.txt"  # untracked if the env files are local
GIT_ENVIRONMENT = {  # for reproducible commit hashes
    f"GIT_{role}_{field}": value
    for role in ("AUTHOR", "COMMITTER")
    for field, value in {"NAME": "Ann", "EMAIL": "ann@example.com", "DATE": "2026-01-01T00:00:00Z"}.items()
}


class CheckoutSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_checkouts(self, laptop: str, other: str, value: str) -> None:
        """Deploy one commit twice.

        The laptop has "none" of the env files, "local" ones, or "imported" ones. The other is a "clone", a "colleague" with
        development values, or a "followed" repository.
        """
        user = self._user
        user.turn_strict_on()
        user.do_heal()
        commit_project(user.directory, [*ENV_FILES.values(), *([SECRET_FILE] if laptop == "local" else [])])
        if laptop == "none":
            user.do_up()
        else:
            self._deploy_env_files(value, is_imported=laptop == "imported")
        before = self._specs()

        result = self._deploy_elsewhere(other, has_env_files=other == "colleague" and laptop == "imported")
        self._compare(before, self._specs(), result)
        if laptop == "imported":
            require(before == self._specs() and user.is_acceptable(result), "imported-files-suffice", result.output)

        if laptop == "local":
            self._rotate_secret_file()
        else:
            user.do_up()  # after a rollback to another directory's deploy, a new secret would need --yes

        shutil.rmtree(user.directory / ".git")  # the other steps would spend most of their time in git
        for name in (".gitignore", *ENV_FILES.values()):
            (user.directory / name).unlink(missing_ok=True)
        if laptop == "local":
            user.do_down()  # after a rollback to these revisions, every deploy would ask for the files
            user.do_up("--yes")  # without .git, this is another checkout, which lacks the files
        user.do_edit("release", "next")  # otherwise, a rollback would undo the import, with the same result
        user.do_up()

    def do_uncommitted(self, field: str) -> None:
        """Deploy an uncommitted edit. A fresh clone must stop until the edit is committed."""
        user = self._user
        user.turn_strict_on()
        user.do_heal()
        commit_project(user.directory, [])
        user.do_edit(field, "next")
        user.do_up()
        before = self._specs()

        result = self._deploy_elsewhere("colleague", has_env_files=False)
        is_refused = result.code and "uncommitted edit" in result.output
        require(is_refused and before == self._specs(), "clone-keeps-uncommitted-edit", result.output)

        run_git(user.directory, "commit", "-am", "Edit")
        result = self._deploy_elsewhere("colleague", has_env_files=False)
        require(user.is_acceptable(result) and before == self._specs(), "committed-edit-deploys", result.output)

        self._leave_git()

    def do_rename_checkout(self, renamed: str) -> None:
        """Deploy an uncommitted edit, and revert it under another name of the "host" or the "directory". A copy must stop."""
        user = self._user
        user.turn_strict_on()
        user.do_heal()
        commit_project(user.directory, [])
        committed = user.file
        user.do_edit("env", "next")
        user.do_up()
        before = self._specs()

        with TemporaryDirectory(dir=user.directory.parent) as name:
            copy = shutil.copytree(user.directory, Path(name, user.directory.name))
            run_git(copy, "reset", "--hard")
            result = user.shoal("up", "--wait", directory=copy, may_stop=True)
        require(result.code and before == self._specs(), "clone-keeps-uncommitted-edit", result.output)

        user.file = committed
        with patch("socket.gethostname", return_value="renamed") if renamed == "host" else self._moved_directory():
            result = user.shoal("up", "--wait")
        require(
            user.is_acceptable(result) and "nother checkout" not in result.output, "own-edit-reverts", result.output
        )
        user.check_up(result)
        if renamed == "directory":
            user.do_up()  # only the checkout's ID links the two directories, so this must precede the loss of .git

        # Without .git, this is another checkout, which must not undo the edit after a rollback.
        user.do_edit("env", "next")
        self._leave_git()

    @contextmanager
    def _moved_directory(self) -> Iterator[None]:
        user = self._user
        original = user.directory
        with TemporaryDirectory(dir=original.parent) as name:
            user.directory = original.rename(Path(name, original.name))
            try:
                yield
            finally:
                user.directory = user.directory.rename(original)

    def _leave_git(self) -> None:
        user = self._user
        shutil.rmtree(user.directory / ".git")
        (user.directory / ".gitignore").unlink()
        user.do_up()

    def _deploy_env_files(self, value: str, *, is_imported: bool) -> None:
        user = self._user
        _write_env_files(user.directory, value)
        for name in ENV_FILES.values() if is_imported else ():
            result = user.shoal("env", "import", "--as", name, name)
            require(result.code == 0, "variable-is-stored", result.output)
        user.do_up("--yes")

        for role, spec in self._specs().items() if is_imported else ():
            keys = {entry for entry in spec["TaskTemplate"]["ContainerSpec"]["Env"] if "_KEY=" in entry}
            own = {f"{name}={value}" for name, file in ENV_FILES.items() if file == f"{role}.env"}
            require(keys == own, "service-gets-own-variables", f"{role}: {keys}")

    def _deploy_elsewhere(self, other: str, *, has_env_files: bool) -> Result:
        if other == "followed":
            return self._push_to_origin()
        with TemporaryDirectory(dir=self._user.directory.parent) as name:
            clone = Path(name)
            run_git(self._user.directory, "clone", "--template=", ".", name)
            if other == "clone":  # as a CI job would; a colleague lacks an untracked secret
                (clone / SECRET_FILE).write_text(self._user.file.secret)
            if has_env_files:
                _write_env_files(clone, "development")
            return self._user.shoal("up", "--wait", directory=clone, may_stop=True)

    def _push_to_origin(self) -> Result:
        """Without a remote, the laptop would be another project, which cannot rename the repository's services."""
        user = self._user
        result = user.push()
        url = self._target.get(f"{CLUSTER}/stacks/{user.file.stack}")["Follow"]["URL"]
        run_git(user.directory, "config", "remote.origin.url", url)
        return result

    def _rotate_secret_file(self) -> None:
        user = self._user
        user.do_up("--yes")
        user.do_edit("secret", "next")
        expected = user.file
        user.do_edit("release", "next")
        user.do_up("--yes")
        result = user.shoal("rollback")
        require(user.is_acceptable(result), "rollback-succeeds", result.output)
        user.check_deployed(expected, "rollback-keeps-untracked-secret")

    def _specs(self) -> dict[str, dict]:
        return {role: service["Spec"] for role, service in self._user.deployed().items()}

    def _compare(self, before: dict[str, dict], after: dict[str, dict], result: Result) -> None:
        named = [name for name in (*ENV_FILES, SECRET_FILE) if name in result.output]
        if self._user.is_acceptable(result):
            require(
                _without_variables(before, named) == _without_variables(after, named), "checkouts-agree", result.output
            )
        else:
            require(named and before == after, "refusal-names-the-difference", result.output)


def run_git(directory: Path, *arguments: str) -> None:
    subprocess.run(["git", *arguments], cwd=directory, env=GIT_ENVIRONMENT, check=True, capture_output=True)


def commit_project(directory: Path, ignored: list[str]) -> None:
    (directory / ".gitignore").write_text("\n".join(ignored))
    run_git(directory, "init", "--template=")
    run_git(directory, "add", ".")
    run_git(directory, "commit", "-m", "Release")


def _write_env_files(directory: Path, value: str) -> None:
    for name, file in ENV_FILES.items():
        (directory / file).write_text(f"{name}={value}\n")


def _without_variables(specs: dict[str, dict], names: list[str]) -> dict[str, dict]:
    specs = deepcopy(specs)
    for spec in specs.values():
        container = spec["TaskTemplate"]["ContainerSpec"]
        container["Env"] = [entry for entry in container["Env"] if entry.partition("=")[0] not in names]
    return specs
