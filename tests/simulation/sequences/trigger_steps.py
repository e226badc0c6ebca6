"""Deploys top-level `jobs` whose triggers change, next to a service whose `pre_start` hook inherits its settings.

Each job's environment names its trigger, so a container shows whether it was allowed to start. These steps require virtual time.
"""

import json
from collections import Counter
from collections.abc import Callable
from itertools import count
from pathlib import Path

from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY, Container
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

TRIGGER_STACK = "batch"
RUN_TIME = 80  # seconds in which a scheduled run is due and completes
JOBS = ("seed", "report")
TRIGGERS = {
    "manual": {"manual": True},
    "scheduled": {"manual": False, "schedule": ["* * * * *"]},
    "both": {"manual": True, "schedule": ["* * * * *"]},
}
SETTINGS = {  # the service's value and the hook's
    "user": ("1000", "root"),
    "read_only": (True, False),
    "cap_drop": (["NET_RAW"], ["MKNOD"]),
    "entrypoint": (["serve"], ["prepare"]),
}
UP_FLAGS = {"plain": (), "profiles": ("--profile", "*"), "recreate": ("--force-recreate",), "service": ("app",)}


def _environment(role: str, name: str, release: str, fault: str = "") -> dict[str, str]:
    return {"APP": f"{TRIGGER_STACK}|{role}|{name}|{release}|{fault}||"}


class TriggerSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._counter = count(1)
        self._release = "0"
        self._triggers = {"seed": "manual", "report": "scheduled"}
        self._service_settings: dict[str, object] = {}
        self._hook_settings: dict[str, object] = {}
        self._started: list[Container] = []  # in the current step
        self._requested: Counter[str] = Counter()  # the manual jobs that the current step has run

    def do_trigger_set(self, job: str, trigger: str) -> None:
        self._triggers[job] = trigger
        self._deploy()

    def do_trigger_toggle(self, owner: str, key: str) -> None:
        """Add or remove a setting of the "service" or its "hook"."""
        service_value, hook_value = SETTINGS[key]
        settings = self._service_settings if owner == "service" else self._hook_settings
        if key in settings:
            del settings[key]
        else:
            settings[key] = service_value if owner == "service" else hook_value
        self._deploy()

    def do_trigger_up(self, variant: str) -> None:
        """Deploy a new release with one of the UP_FLAGS."""
        self._deploy()
        self._release = str(next(self._counter))
        self._deploy(*UP_FLAGS[variant])

    def do_trigger_up_again(self) -> None:
        self._deploy()
        before = self._count_starts("hook")
        self._deploy()
        require(self._count_starts("hook") == before, "unchanged-hook-stays-finished", self._started)

    def do_trigger_up_named(self, job: str) -> None:
        self._deploy()
        result = self._shoal("up", "-d", job)
        is_manual = self._triggers[job] == "manual"
        require(result.code == int(is_manual), "up-refuses-only-manual-job", result.output)

    def do_trigger_break(self) -> None:
        """Deploy a release whose hook fails."""
        self._deploy()
        release = str(next(self._counter))
        self._write_file(release, hook_fault="crash")
        result = self._shoal("up", "--wait")
        self._target.wait(RUN_TIME)
        self._collect_starts()

        early = [each for each in self._started if (each.name, each.release) == ("app", release)]
        require(result.code == 1 and not early, "failed-hook-stops-release", result.output)
        named = result.output.partition("The hook inherits ")[2].partition(" from its service")[0]
        inherited = self._service_settings.keys() - self._hook_settings.keys()
        require(inherited <= set(named.split(", ")), "failed-hook-names-inherited-keys", result.output)

    def do_trigger_run(self, job: str) -> None:
        self._deploy()
        result = self._shoal("compose", "run", "--detach", job)
        is_allowed = TRIGGERS[self._triggers[job]]["manual"]
        require((result.code == 0) == is_allowed, "run-obeys-triggers", result.output)
        if self._triggers[job] == "manual":
            self._requested[job] += 1

    def do_trigger_command(self, *arguments: str) -> None:
        """Run a command that must start no manual job, whatever its result."""
        if not self._directory.exists():
            self._deploy()
        self._write_file(self._release)
        self._shoal(*arguments)

    def do_trigger_apply(self) -> None:
        self.do_trigger_command("env", "set", f"KEY={next(self._counter)}", "--apply")

    def check_after_any_step(self) -> None:
        if not self._directory.exists():
            return
        self._target.wait(RUN_TIME)
        self._collect_starts()
        runs = Counter(each.name for each in self._started if each.release == "manual")
        require(runs == self._requested, "only-run-starts-manual-job", f"{runs} instead of {self._requested}")
        self._started.clear()
        self._requested.clear()

    def _collect_starts(self) -> None:
        self._started += self._target.take_started(TRIGGER_STACK)

    def _count_starts(self, name: str) -> int:
        self._collect_starts()
        return sum(each.name == name for each in self._started)

    def _deploy(self, *flags: str) -> None:
        self._write_file(self._release)
        result = self._shoal("up", "--wait", *flags)
        require(result.code == 0, "jobs-deploy", result.output)
        self._check_hook()

        before = {job: self._count_starts(job) for job in JOBS}
        self._target.wait(RUN_TIME)
        running = {job for job in JOBS if self._count_starts(job) > before[job]}
        scheduled = {job for job in JOBS if self._triggers[job] != "manual"}
        require(running == scheduled, "schedule-follows-triggers", f"{running} instead of {scheduled}")

    def _check_hook(self) -> None:
        spec = self._target.get(f"/services/{TRIGGER_STACK}_app-pre_start-0")["Spec"]["TaskTemplate"]["ContainerSpec"]
        merged = self._service_settings | self._hook_settings
        dropped = [*self._service_settings.get("cap_drop", ()), *self._hook_settings.get("cap_drop", ())]
        expected = (merged.get("user"), merged.get("read_only", False), merged.get("entrypoint"), set(dropped))
        capabilities = {name.removeprefix("CAP_") for name in spec.get("CapabilityDrop", ())}
        found = (spec.get("User"), spec.get("ReadOnly", False), spec.get("Command"), capabilities)
        require(found == expected, "hook-inherits-settings", f"{found} instead of {expected}")

    def _shoal(self, *arguments: str) -> Result:
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}")
        require(result.code is not None, "command-returns", result.output)
        return result

    def _write_file(self, release: str, hook_fault: str = "") -> None:
        hook = {"command": "migrate", "environment": _environment("migrate", "hook", release, hook_fault)}
        app = {
            "image": f"{REPOSITORY}:0",
            "environment": _environment("worker", "app", release) | {"KEY": "${KEY:-0}"},
            "restart": "always",
            "pre_start": [hook | self._hook_settings],
            **self._service_settings,
        }
        jobs = {job: self._define_job(job) for job in JOBS}
        document = {"name": TRIGGER_STACK, "services": {"app": app}, "jobs": jobs}
        self._directory.mkdir(exist_ok=True)
        (self._directory / "compose.yaml").write_text(json.dumps(document))

    def _define_job(self, job: str) -> dict:
        trigger = self._triggers[job]
        return {
            "image": f"{REPOSITORY}:0",
            "environment": _environment("migrate", job, trigger) | {"KEY": "${KEY:-0}"},
            "depends_on": ["app"] if job == "seed" else [],
            "triggers": TRIGGERS[trigger],
        }
