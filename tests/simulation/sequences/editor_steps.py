"""Checks that the dashboard's editor keeps a stack's settings and variables, and that a confirmation does only what its plan
has shown. This requires virtual time.
"""

import json
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec

from cli.api.errors import ApiError
from cli.api.urls import with_query
from common.reasons import ErrorCode
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser
from worker.api.projects.reading import read_compose_project

DEPLOYED_CONTENTS = ("secrets.key", "configs.app")

Confirm = Callable[[], bool]  # returns whether the managers have accepted the plan


class EditorSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_dashboard_edit(self, replicas: str) -> None:
        """Change the site's replicas in the editor, and then apply a variable."""
        user = self._user
        user.do_heal()
        before = self._task_templates()

        confirm = self._plan_edit(int(replicas))
        user.do_crash("worker")
        require(confirm(), "restart-keeps-the-plan", replicas)
        after = self._task_templates()
        require(before == after, "editor-keeps-other-settings", f"{before} became {after}")

        user.do_edit("replicas", replicas)
        user.check_deployed(user.file, "edit-is-exact")
        user.do_variable("apply", f"edited{replicas}")

    def do_stale_confirmation(self, request: str, change: str) -> None:
        """Plan an "edit", "apply", "rollback" or "update", and confirm it after a colleague's "deploy" or "variable"."""
        user = self._user
        user.do_heal()
        confirm = self._plan(request)
        if change == "deploy":
            user.do_edit("release", "next")
            user.do_up()
        else:
            user.do_variable("set", f"unseen{self._target.now():.0f}")

        revision = self._target.world.view.revision
        require(not confirm(), "stale-plan-is-refused", f"{request} after a {change}")
        require(self._target.world.view.revision == revision, "refusal-changes-nothing", request)

    def _plan(self, request: str) -> Confirm:
        user = self._user
        stack_path = f"{CLUSTER}/stacks/{user.file.stack}"
        if request == "edit":
            return self._plan_edit(int(user.file.replicas) + 1)
        if request == "apply":
            user.do_variable("set", f"reviewed{self._target.now():.0f}")
            return self._plan_request(f"{stack_path}/variables/apply", {})
        if request == "rollback":
            return self._plan_request(f"{stack_path}/rollback", None, to=user.checks.revisions()[-1]["Number"])

        web = user.deployed()["web"]
        spec = deepcopy(web["Spec"])
        spec["Labels"]["reviewed"] = "yes"
        plan_path = f"{CLUSTER}/services/{web['ID']}/plan"
        return self._plan_request(f"/services/{web['ID']}/update", spec, plan_path, version=web["Version"]["Index"])

    def _plan_request(self, path: str, body: Any, plan_path: str = "", **query: object) -> Confirm:
        dry_run = with_query(plan_path or path, {**query, "dry-run": True})
        plan = self._target.post(dry_run, body)
        require(self._target.post(dry_run, body)["ID"] == plan["ID"], "plan-is-repeatable", plan)

        def confirm() -> bool:
            try:
                self._target.post(with_query(path, {**query, "plan": plan["ID"]}), body)
            except ApiError as error:
                require(error.code == ErrorCode.STALE_PLAN, "refusal-is-recognizable", error)
                return False
            return True

        return confirm

    def _plan_edit(self, replicas: int) -> Confirm:
        user = self._user
        stack_path = f"{CLUSTER}/stacks/{user.file.stack}"
        number = user.checks.revisions()[-1]["Number"]
        stored = self._target.get(f"{stack_path}/variables/values?files=1&revision={number}")
        project = deepcopy(stored["Editable"]["Project"])
        project["services"][user.file.web]["deploy"]["replicas"] = replicas

        with TemporaryDirectory(dir=user.directory.parent) as directory:
            file = Path(directory, "compose.yaml")
            file.write_text(json.dumps(project))
            deployment = read_compose_project(str(file), user.file.stack, DEPLOYED_CONTENTS, stored)
        return self._plan_request(stack_path, msgspec.to_builtins(deployment))

    def _task_templates(self) -> dict[str, dict]:
        return {role: service["Spec"]["TaskTemplate"] for role, service in self._user.deployed().items()}
