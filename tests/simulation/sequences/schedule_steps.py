"""Releases a stack with a scheduled job, which must follow its release and miss no run. This requires virtual time."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster

_STACK = "billing"
_RUN_TIME = 70  # seconds in which a run is due and completes


class ScheduleSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target

    def do_scheduled_release(self, failing: str) -> None:
        """Deploy a release in which "migrate", "server" or "none" crashes, and then a good one."""
        with TemporaryDirectory(dir="/dev/shm") as name:
            directory = Path(name)
            self._release(directory, "1", "none", expected="1")
            self._release(directory, "2", failing, expected="2" if failing == "none" else "1")
            self._release(directory, "3", "none", expected="3")
            result = self._target.run_command(directory, ("down",), None)
            require(result.code == 0, "scheduled-stack-is-removed", result.output)
            self._target.wait(30)

    def _release(self, directory: Path, release: str, failing: str, *, expected: str) -> None:
        def define(key: str, role: str) -> dict:
            fault = "crash" if key == failing else ""
            return {"image": f"{REPOSITORY}:0", "environment": {"APP": f"{_STACK}|{role}|{key}|{release}|{fault}||"}}

        migrated = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        services = {
            "migrate": define("migrate", "migrate"),
            "server": define("server", "worker") | migrated | {"restart": "always"},
            "job": define("job", "migrate") | migrated | {"x-shoal": {"schedule": "* * * * *"}},
        }
        (directory / "compose.yaml").write_text(json.dumps({"name": _STACK, "services": services}))
        result = self._target.run_command(directory, ("up", "--wait"), None)
        require((result.code == 0) == (failing == "none"), "scheduled-release-reports-its-result", result.output)
        require(("the job keeps" in result.output) == (expected != release), "kept-job-is-named", result.output)
        self._target.wait(_RUN_TIME)

        job = self._target.get(f"/services/{_STACK}_job")
        (environment,) = job["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        require(f"|job|{expected}|" in environment, "job-follows-its-release", environment)
        runs = job["JobStatus"]["Runs"]
        require({run["State"] for run in runs} - {"running"} == {"complete"}, "job-misses-no-run", runs)
