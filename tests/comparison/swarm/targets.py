"""Starts a Docker Swarm and a Shoal cluster, each with its own registries. Docker's client addresses both."""

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime
from operator import itemgetter
from pathlib import Path

from tests.comparison.containers import read_container
from tests.comparison.swarm.registry import CREDENTIALS, PORTS, Registry
from tests.comparison.targets import Observation, Target, select_source
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.docker_engine import docker_engine
from tests.harness.registry import docker_registry
from tests.harness.release import install_release


class SwarmTarget(Target):
    def __init__(self, name: str, engine: Daemon, source: Path | None = None) -> None:
        super().__init__(name, engine, "docker")
        self.registries: dict[str, Registry] = {}
        self._source = source

    def start(self) -> None:
        if self._source:
            self.engine.start(through=["env", f"--chdir={self._source}", *select_source(self._source)])
        else:
            self.engine.start()
        self.engine.docker("swarm", "init", "--advertise-addr", self.engine.address)

    def start_registries(self, stack: ExitStack) -> None:
        for name, port in PORTS.items():
            account = CREDENTIALS if name == "private" else None
            directory = stack.enter_context(docker_registry(self.engine, port, account=account))
            self.registries[name] = Registry(self.engine, port, directory)

    def observe_after(self, prefix: str, step_end: datetime) -> Observation | None:
        """Return the state, or None until every slot runs its service's spec, or has tried and failed since `step_end`."""
        observation = Observation()
        for service in self._list("/services", prefix):
            spec = service["Spec"]
            tasks = self.engine.call_api("/tasks", filters={"service": [service["ID"]]})
            slots = _describe_slots(service, tasks, step_end)
            if "changing" in slots or len(slots) != spec["Mode"]["Replicated"]["Replicas"]:
                return None
            if "rejected" in slots:
                observation.rejected.add(spec["Name"])
            if "outdated" in slots:
                observation.outdated.add(spec["Name"])

            observation.services.add(spec["Name"])
            observation.images[spec["Name"]] = spec["TaskTemplate"]["ContainerSpec"]["Image"]
            for task in sorted(filter(_is_running, tasks), key=itemgetter("Slot")):
                id = task["Status"]["ContainerStatus"]["ContainerID"]
                try:
                    view = read_container(self.engine.call_api(f"/containers/{id}/json"))
                except (OSError, AssertionError):
                    return None
                observation.running.setdefault(spec["Name"], []).append(view)
                for volume in view.volumes.values():
                    observation.volume_users[volume].add(spec["Name"])

        if len(self._list("/containers/json", prefix)) != sum(map(len, observation.running.values())):
            return None
        observation.stored_tokens = self._find_stored_tokens(prefix)
        return observation

    def describe_tasks(self, prefix: str) -> str:
        names = [service["ID"] for service in self._list("/services", prefix)]
        template = "{{.Name}} {{.Image}} {{.DesiredState}}/{{.CurrentState}} {{.Error}}"
        return self.engine.docker("service", "ps", "--no-trunc", "--format", template, *names, check=False)

    def kill_containers(self, service: str) -> None:
        for container in self._list("/containers/json", service):
            self.engine.call_api(f"/containers/{container['Id']}/kill", "POST")

    def _remove_services(self, prefix: str) -> None:
        for service in self._list("/services", prefix):
            self.engine.call_api(f"/services/{service['ID']}", "DELETE")


def _is_running(task: dict) -> bool:
    return task["Status"]["State"] == "running"


def _describe_slots(service: dict, tasks: list[dict], step_end: datetime) -> list[str]:
    """Return the state of each slot in use: "current", "outdated", "rejected" or "changing"."""
    version = _describe_version(service["Spec"]["TaskTemplate"])
    is_paused = (service.get("UpdateStatus") or {}).get("State", "").endswith("paused")
    states = {task["Slot"]: "changing" for task in tasks if task["DesiredState"] in ("pending", "ready", "running")}

    for task in tasks:
        is_recent = datetime.fromisoformat(task["CreatedAt"]) > step_end and task["Slot"] in states
        if is_recent and task["Status"]["State"] == "rejected" and _describe_version(task["Spec"]) == version:
            states[task["Slot"]] = "rejected"

    for task in filter(_is_running, tasks):
        is_current = _describe_version(task["Spec"]) == version
        if task["DesiredState"] != "running" or not (is_current or is_paused):
            return ["changing"]
        states[task["Slot"]] = "current" if is_current else "outdated"
    return [*states.values()]


def _describe_version(template: dict) -> object:
    return template["ContainerSpec"], template.get("ForceUpdate", 0)


@contextmanager
def start_swarm_targets(release: str = "") -> Iterator[list[SwarmTarget]]:
    """Yield Docker Swarm, and then the node to compare with it. `release` is a commit for that node to run."""
    subprocess.run([REPO / "packaging/peer"], check=True)
    source = install_release(release) / "source" if release else None
    with ExitStack() as stack:
        docker = SwarmTarget("docker", stack.enter_context(docker_engine("--iptables=false")))
        node = SwarmTarget("swarm", stack.enter_context(daemon("--registry", "localhost:5000", start=False)), source)

        targets = [docker, node]
        with ThreadPoolExecutor() as pool:
            list(pool.map(SwarmTarget.start, targets))
        for target in targets:
            target.start_registries(stack)
        yield targets
