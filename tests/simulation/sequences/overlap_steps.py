"""Checks that a deploy which another one overtakes gets the stop that it would get if it started later."""

import shutil
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.simulation.sequences.checkout_steps import commit_project, run_git
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import DURING_BUILD, Disturbance, Result, Target
from tests.simulation.sequences.user import StackUser

NEWER_SUBJECT = "Overtaking release"


class OverlapSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._user = user

    def do_overlap(self, kind: str) -> None:
        """Deploy a newer "commit" or an uncommitted "edit" while a colleague builds a release."""
        user = self._user
        user.turn_strict_on()
        user.do_heal()
        user.do_edit("release", "next")
        user.save_files()
        commit_project(user.directory, [])
        if kind == "commit":
            self._overtake_with_commit()
        else:
            self._overtake_with_edit()

        user.do_up()
        shutil.rmtree(user.directory / ".git")
        (user.directory / ".gitignore").unlink()
        user.do_up()

    def _overtake_with_commit(self) -> None:
        user = self._user

        def deploy_commit() -> None:
            user.do_edit("release", "next")
            user.save_files()
            run_git(user.directory, "commit", "-am", NEWER_SUBJECT)
            user.do_up()

        result = self._deploy_clone(deploy_commit)
        is_stopped = result.is_stop and result.output.count(NEWER_SUBJECT) == 1
        require(is_stopped, "overtaken-deploy-is-checked", result.output)
        user.check_deployed(user.file, "newer-commit-stays")

    def _overtake_with_edit(self) -> None:
        user = self._user

        def deploy_edit() -> None:
            user.do_edit("env", "next")
            user.do_up()

        result = self._deploy_clone(deploy_edit)
        require(result.code and "uncommitted edit" in result.output, "overtaken-deploy-is-checked", result.output)
        user.check_deployed(user.file, "clone-keeps-uncommitted-edit")
        run_git(user.directory, "commit", "-am", "Edit")

    def _deploy_clone(self, overtake: Callable[[], None]) -> Result:
        user = self._user
        with TemporaryDirectory(dir=user.directory.parent) as name:
            run_git(user.directory, "clone", "--template=", ".", name)
            disturbance = Disturbance(DURING_BUILD, overtake)
            return user.shoal("up", "--wait", directory=Path(name), disturbance=disturbance, may_stop=True)
