"""Runs, cancels and outlives jobs in a stack of their own, and checks that none runs again unless the manual's rule allows it.

These steps require virtual time.
"""

import json
from collections.abc import Callable, Collection
from itertools import count
from pathlib import Path

import msgspec

from common.model import Service, Task
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.virtual import VirtualCluster
from worker.api.projects.reading import read_compose_project

JOB_STACK = "tools"
SETTLE_TIME = 30  # seconds
_SECOND_FILE = "seed.yaml"
_SHARED_FILE = "reload.yaml"  # it declares the database too
_PROFILE_JOBS = frozenset(("restore", "importer"))  # the importer runs until it is stopped
_JOBS = _PROFILE_JOBS | {"warm", "seed", "reload"}


def _service(role: str, **settings: object) -> dict:
    return {"image": f"{REPOSITORY}:0", "environment": {"APP": f"{JOB_STACK}|{role}|||||", "KEY": "${KEY}"}, **settings}


def _files() -> dict[str, dict]:
    services = {
        "db": _service("worker", restart="always"),
        "warm": _service("migrate"),
        "restore": _service("migrate", profiles=["tools"], links=["db"]),
        "importer": _service("worker", profiles=["tools"], links=["db"]),
    }
    shared = {"db": services["db"], "reload": _service("migrate", links=["db"])}
    return {"compose.yaml": services, _SECOND_FILE: {"seed": _service("migrate")}, _SHARED_FILE: shared}


class JobSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._values = count(1)
        self._last_enabled: set[str] = set()  # by the last deploy of compose.yaml
        self._is_importer_canceled = False

    def do_job_up(self, scope: str) -> None:
        """Deploy the "default" services, also those of the "profile", the "second" or the "shared" file, or a named job."""
        self._ensure_deployed()
        if scope == "second":
            self._run("up", "-d", "-f", _SECOND_FILE, allowed={"seed"})
        elif scope == "shared":
            self._run("up", "-d", "-f", _SHARED_FILE, allowed={"reload", *self._last_enabled})
        elif scope == "profile":
            self._last_enabled = {"warm", *_PROFILE_JOBS}
            self._run("up", "-d", "--profile", "tools", allowed=self._last_enabled)
        elif scope == "default":
            self._last_enabled = {"warm"}
            self._run("up", "-d", allowed=self._last_enabled)
        else:
            self._run("up", "-d", scope, allowed={scope, *self._last_enabled})

    def do_job_second(self, command: str) -> None:
        """Run "stop", "kill" or "down" with the second file."""
        self._ensure_deployed()
        before = self._list_started() - {"seed"}
        self._run("compose", "-f", _SECOND_FILE, command, allowed=())
        stopped = before - self._list_started()
        require(not stopped, "other-files-services-stay", f"{command} stopped {sorted(stopped)}")

    def _list_started(self) -> set[str]:
        services = self._target.world.view.find(Service, "stack", JOB_STACK)
        return {service.spec.name.removeprefix(f"{JOB_STACK}_") for service in services if not service.stopped}

    def do_job_create(self) -> None:
        """Create the profile's jobs without running them."""
        self._ensure_deployed()
        self._last_enabled = {"warm", *_PROFILE_JOBS}
        self._run("compose", "--profile", "tools", "create", allowed=())

    def do_job_cancel(self, command: str) -> None:
        self.do_job_up("importer")
        self._run("compose", command, "importer", allowed=())
        self._is_importer_canceled = True

    def do_job_compose(self, source: str, command: str) -> None:
        """Run "stop", "start" or "restart" with the "files" or only the stack's "name"."""
        self._ensure_deployed()
        if source == "files":
            self._run("compose", command, allowed={"warm"})
        else:
            self._run("compose", "-p", JOB_STACK, command, allowed=self._last_enabled)

    def do_job_apply(self) -> None:
        self._ensure_deployed()
        self._run("env", "set", f"KEY={next(self._values)}", "--apply", allowed=self._last_enabled)

    def do_job_rollback(self) -> None:
        self.do_job_apply()
        self._run("rollback", "--yes", allowed=self._last_enabled)

    def do_job_update_dependency(self) -> None:
        self._ensure_deployed()
        self._run("service", "update", "--detach", "--force", f"{JOB_STACK}_db", allowed=self._last_enabled)

    def do_job_edit(self) -> None:
        """Submit the current revision through the dashboard's editor."""
        self._ensure_deployed()
        path = f"{CLUSTER}/stacks/{JOB_STACK}"
        stored = self._target.get(f"{path}/variables/values?files=1&revision={self._target.get(path)['Revision']}")
        file = self._directory / "edited.json"
        file.write_text(json.dumps(stored["Editable"]["Project"]))
        deployment = msgspec.to_builtins(read_compose_project(str(file), JOB_STACK, (), stored))
        self._check_reruns(lambda: self._target.post(path, deployment), self._last_enabled)

    def _ensure_deployed(self) -> None:
        if self._directory.exists():
            return
        self._directory.mkdir()
        for name, services in _files().items():
            (self._directory / name).write_text(json.dumps({"name": JOB_STACK, "services": services}))
        self._run("env", "set", "KEY=0", allowed=())
        self.do_job_up("default")

    def _run(self, *arguments: str, allowed: Collection[str]) -> None:
        def run_command() -> str:
            result = self._target.run_command(self._directory, arguments, None)
            self._log(f"    shoal {' '.join(arguments)} -> {result.code}")
            require(result.code == 0 or "which is stopped" in result.output, "job-command-succeeds", result.output)
            return result.output

        self._check_reruns(run_command, allowed)

    def _check_reruns(self, action: Callable[[], object], allowed: Collection[str]) -> None:
        before = self._list_tasks()
        ended = _JOBS if self._is_importer_canceled else _JOBS - {"importer"}
        output = action()
        self._target.wait(SETTLE_TIME)

        after = self._list_tasks()
        started = {key for key in after if after[key] - before.get(key, set())}
        forbidden = (started & ended & before.keys()).difference(allowed)
        require(not forbidden, "finished-job-stays-finished", f"{sorted(forbidden)} after {output}")
        if "importer" in started:
            self._is_importer_canceled = False

    def _list_tasks(self) -> dict[str, set[str]]:
        """Return the IDs of each service's tasks, by compose key."""
        view = self._target.world.view
        return {
            service.spec.name.removeprefix(f"{JOB_STACK}_"): {
                task.id for task in view.find(Task, "service", service.id)
            }
            for service in view.find(Service, "stack", JOB_STACK)
        }
