"""Checks that the dashboard's editor keeps a stack's settings and variables. This requires virtual time."""

import json
from copy import deepcopy
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
from tests.simulation.sequences.user import StackUser
from worker.api.projects.reading import read_compose_project

DEPLOYED_CONTENTS = ("secrets.key", "configs.app")


class EditorSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_dashboard_edit(self, replicas: str) -> None:
        """Change the site's replicas in the editor, and then apply a variable."""
        user = self._user
        user.do_heal()
        before = self._task_templates()

        self._deploy_edit(int(replicas))
        after = self._task_templates()
        require(before == after, "editor-keeps-other-settings", f"{before} became {after}")

        user.do_edit("replicas", replicas)
        user.check_deployed(user.file, "edit-is-exact")
        user.do_variable("apply", f"edited{replicas}")

    def _deploy_edit(self, replicas: int) -> None:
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
        self._target.post(stack_path, msgspec.to_builtins(deployment))

    def _task_templates(self) -> dict[str, dict]:
        return {role: service["Spec"]["TaskTemplate"] for role, service in self._user.deployed().items()}
