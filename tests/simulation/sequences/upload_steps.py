"""Checks that an env file from the dashboard changes exactly what its previews name. This requires virtual time."""

from base64 import b64encode
from contextlib import suppress

from cli.api.errors import ApiError
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster


class UploadSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_upload_env(self, mode: str, encoding: str, value: str) -> None:
        """Upload a file to "save" it, to "apply" it too, or with an "invalid" reference to the manager's environment."""
        if self._target.world.older_nodes:
            return
        reference = "PATH" if mode == "invalid" else "PASSWORD"
        text = f"STORED=url-${{{reference}}}\r\nPASSWORD=uploaded{value}\r\n"
        upload = {"Content": b64encode(text.encode(encoding)).decode(), "FileName": "upload.env"}

        if mode == "invalid":
            self._check_rejected(upload)
        elif mode == "save":
            self._save(upload)
        else:
            self._user.do_heal()
            self._save(upload)
            self._apply(f"STORED=url-uploaded{value}")

    @property
    def _path(self) -> str:
        return f"{CLUSTER}/stacks/{self._user.file.stack}/variables"

    def _values(self) -> dict[str, str]:
        return self._target.get(f"{self._path}/values")

    def _task_templates(self) -> dict[str, dict]:
        return {each["Spec"]["Name"]: each["Spec"]["TaskTemplate"] for each in self._user.deployed().values()}

    def _check_rejected(self, upload: dict[str, str]) -> None:
        before = self._values()
        with suppress(ApiError):
            self._target.post(f"{self._path}/import", upload)
        require(self._values() == before, "invalid-upload-stores-nothing", [*self._values()])

    def _save(self, upload: dict[str, str]) -> None:
        before = self._values()
        preview = self._target.post(f"{self._path}/import?dry-run=1", upload)
        require(self._values() == before, "upload-preview-stores-nothing", preview)

        result = self._target.post(f"{self._path}/import", upload)
        after = self._values()
        changed = {name for name, value in before.items() if after.get(name) != value}
        is_named = after.keys() - before.keys() == {*preview["Added"]} and changed <= {*preview["Changed"]}
        require(result == preview and is_named, "upload-matches-preview", f"{before} became {after}: {preview}")

    def _apply(self, expected: str) -> None:
        user = self._user
        before = self._task_templates()
        plan = self._target.post(f"{self._path}/apply?dry-run=1", {})
        result = user.shoal("env", "apply")
        require(user.is_acceptable(result), "apply-succeeds", result.output)
        user.check_deployed(user.file, "apply-is-exact")

        updated = {name for name, template in self._task_templates().items() if template != before[name]}
        planned = {step["Name"] for step in plan["Steps"] if step["Action"] != "keep"}
        require(updated <= planned, "upload-matches-preview", plan)
        environment = user.deployed()["web"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        require(expected in environment, "apply-is-exact", environment)
