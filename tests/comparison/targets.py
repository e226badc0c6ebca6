"""Starts the daemons, runs commands on them and observes them. Sequences share the daemons, and use distinct name prefixes."""

import fnmatch
import os
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Lock
from typing import Any

from common.compose.names import STACK_LABEL
from examples.lab.processes import load_factor
from tests.comparison.command import split_service_name
from tests.comparison.containers import ContainerView, create_image_archive, is_anonymous_volume, read_container
from tests.comparison.project import IMAGE_VOLUMES, RESTORE_JOB
from tests.harness import warm
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.docker_engine import docker_engine
from tests.harness.laptop import DEVELOPMENT_FLAGS
from tests.harness.release import install_release

COMMAND_TIMEOUT = 180
_SHOAL_COMMANDS = ("env", "rollback", "stack")  # all others are those of `shoal compose`
_DOCKER_FLAGS = ("--iptables=false", "--default-address-pool=base=172.20.0.0/16,size=24")  # the default has 30 networks


@dataclass
class Result:
    code: int = 0
    output: str = ""
    refusal: str = ""  # the output of a first attempt, which asked for --yes
    stdout: str = ""


@dataclass
class Observation:
    """The state of a sequence's projects on one target. Services are named PROJECT_SERVICE."""

    services: set[str] = field(default_factory=set)
    running: dict[str, list[ContainerView]] = field(default_factory=dict)
    stored_tokens: dict[str, bool] = field(default_factory=dict)  # False for those that were overwritten
    internal_networks: set[str] = field(default_factory=set)
    volume_users: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    ports: dict[str, tuple[int, ...]] = field(default_factory=dict)  # the published ones; on Docker, only while running
    volume_owners: dict[str, str] = field(default_factory=dict)  # the project that created each; only for Shoal
    dependencies: dict[str, set[str]] = field(default_factory=dict)  # as deployed; only for Shoal
    pid_sharers: set[str] = field(default_factory=set)  # likewise
    namespace_owners: dict[str, set[str]] = field(default_factory=dict)  # likewise
    stopped: set[str] = field(default_factory=set)  # by a command, unlike those that have exited; likewise
    restartable: set[str] = field(default_factory=set)  # the services with a restart policy; likewise

    # Only for Swarm steps
    images: dict[str, str] = field(default_factory=dict)  # as the specs name them
    rejected: set[str] = field(default_factory=set)  # the services with a slot that cannot start a task
    outdated: set[str] = field(default_factory=set)  # the services whose paused update has left old tasks running

    def is_pinned(self, service: str) -> bool:
        return "@" in self.images.get(service, "")

    def runs_dependencies(self, service: str) -> bool:
        return self.dependencies[service] <= self.running.keys()

    def list_roots(self, service: str) -> set[Path]:
        return {container.root for container in self.running.get(service, ())}

    def describe_networks(self, container: ContainerView) -> list[str]:
        return sorted(f"{name} (internal)" if name in self.internal_networks else name for name in container.networks)

    def shares_namespace(self, service: str, other: str, kind: str) -> bool:
        return self.running[service][0].namespaces[kind] == self.running[other][0].namespaces[kind]

    def describe_state(self, service: str) -> str:
        if service in self.running:
            return f"{len(self.running[service])} running"
        return "stopped" if service in self.services else "absent"


class Target:
    """A daemon, the command that deploys to it, and a checkout of each project."""

    def __init__(self, name: str, engine: Daemon, *command: str) -> None:
        self.name = name
        self.engine = engine
        self.checkouts = engine.directory / "checkouts"
        self.checkouts.mkdir()
        self.registry_data: Path | None = None
        self._command = command
        self._prune_lock = Lock()  # Docker rejects concurrent prunes

    def start(self) -> None:
        self._start_daemon()
        for image in IMAGE_VOLUMES:
            path = self.engine.directory / "image.tar"
            path.write_bytes(create_image_archive(image))
            self.engine.docker("load", "-i", str(path))

    def _start_daemon(self) -> None:
        self.engine.start(env={"GOMAXPROCS": "1"})

    def start_command(
        self, project: str, arguments: Sequence[str], variables: Mapping[str, str] = {}
    ) -> subprocess.Popen:
        environment = {
            **variables,
            "PATH": os.environ["PATH"],
            "HOME": str(self.checkouts / f"{project}-home"),
            "DOCKER_HOST": self.engine.url,
            "GOMAXPROCS": "1",
            "GOGC": "off",
        }
        return warm.Popen(
            self.engine.inside(*self._complete_command(arguments)),
            cwd=self.checkouts / project,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def _complete_command(self, arguments: Sequence[str]) -> list[str]:
        return [*self._command, *arguments]

    def run(self, project: str, arguments: Sequence[str], variables: Mapping[str, str] = {}) -> Result:
        with self.start_command(project, arguments, variables) as process:
            try:
                outputs = process.communicate(timeout=COMMAND_TIMEOUT * load_factor())
            except subprocess.TimeoutExpired:
                process.kill()
                outputs = process.communicate()
        return Result(process.returncode, "".join(outputs), stdout=outputs[0])

    def ensure_network(self, name: str) -> None:
        if not self._list("/networks", name):
            self.engine.call_api("/networks/create", "POST", body={"Name": name})

    def stop_containers(self, service: str) -> list[str]:
        """Return the IDs of those that were running."""
        running = self._list("/containers/json", service.partition("_")[0])
        ids = [container["Id"] for container in running if _service_name(container) == service]
        for id in ids:
            self.engine.docker("stop", id)
        return ids

    def prune_volumes(self, projects: set[str], volumes: set[str], *, includes_named: bool) -> None:
        """Prune only these projects, whose containers have mounted `volumes`, because other sequences share the daemon."""
        self._prune_by_label("com.docker.compose.project", projects, includes_named=includes_named)

        # Docker gives anonymous volumes no label of their project, so no filter could confine their prune.
        unused = self.engine.call_api("/volumes", filters={"dangling": ["true"]})
        for name in volumes & {volume["Name"] for volume in unused["Volumes"] if is_anonymous_volume(volume["Name"])}:
            self.engine.call_api(f"/volumes/{name}", "DELETE")

    def _prune_by_label(self, label: str, values: set[str], *, includes_named: bool) -> None:
        for value in values:
            filters = {"label": [f"{label}={value}"], "all": [str(includes_named).lower()]}
            with self._prune_lock:
                self.engine.call_api("/volumes/prune", "POST", filters=filters)

    def observe(self, prefix: str) -> Observation | None:
        """Return the current state, or None if a container is about to exit or exited while it was read."""
        observation = self._observe_services(prefix)
        for container in self._list("/containers/json", prefix, all="1"):
            for mount in container["Mounts"]:
                observation.volume_users[mount.get("Name", "")].add(_service_name(container))
            if container["State"] != "running":
                continue
            if split_service_name(_service_name(container))[1] == RESTORE_JOB:
                return None
            if _service_name(container) not in observation.services:
                return None  # `up -d` returns before a removed service has stopped
            try:
                view = read_container(self.engine.call_api(f"/containers/{container['Id']}/json"))
            except (OSError, AssertionError):
                return None
            observation.running.setdefault(_service_name(container), []).append(view)
            if ports := {port["PublicPort"] for port in container["Ports"] or () if port.get("PublicPort")}:
                observation.ports.setdefault(_service_name(container), tuple(sorted(ports)))

        observation.internal_networks = {each["Name"] for each in self._list("/networks", prefix) if each["Internal"]}
        observation.stored_tokens = self._find_stored_tokens(prefix)
        return observation

    def _find_stored_tokens(self, prefix: str) -> dict[str, bool]:
        tokens = {}
        for directory in (self.engine.root / "volumes", *self.checkouts.glob(f"{prefix}-*/uploads-*")):
            for parent, _, names in os.walk(directory):
                for name in fnmatch.filter(names, f"{prefix}-*"):
                    with suppress(FileNotFoundError):  # its volume is being deleted
                        tokens[name] = Path(parent, name).read_text() == name
        return tokens

    def _list(self, path: str, prefix: str, **query: str) -> Any:
        return self.engine.call_api(path, filters={"name": [prefix]}, **query)

    def _observe_services(self, prefix: str) -> Observation:
        return Observation(services=set(map(_service_name, self._list("/containers/json", prefix, all="1"))))

    def clean_up(self, prefix: str, volumes: set[str]) -> None:
        """Remove enough of a sequence to keep a long run fast."""
        self._remove_services(prefix)
        for network in self._list("/networks", prefix):
            self.engine.status(f"/networks/{network['Id']}", "DELETE")
        for volume in volumes:
            self.engine.status(f"/volumes/{volume}", "DELETE")
        for directory in self.checkouts.glob(f"{prefix}-*"):
            shutil.rmtree(directory)

    def _remove_services(self, prefix: str) -> None:
        self.engine.remove_containers(*(each["Id"] for each in self._list("/containers/json", prefix, all="1")))


def _service_name(container: dict) -> str:
    labels = container["Labels"]
    return f"{labels['com.docker.compose.project']}_{labels['com.docker.compose.service']}"


def select_source(source: Path) -> list[str]:
    """Return the prefix with which a command runs that release's code."""
    return ["env", "-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={source}"]


class ShoalTarget(Target):
    """Runs the checkout's code from the fork server, or the release in `source`."""

    def __init__(self, name: str, engine: Daemon, source: Path | None) -> None:
        environment = []
        self._wrapper = []
        if source:
            environment = select_source(source)
            self._wrapper = ["env", f"--chdir={source}", *environment]
        super().__init__(name, engine, *environment, sys.executable, "-m", "shoal", "-H", engine.url)

    def _complete_command(self, arguments: Sequence[str]) -> list[str]:
        group = [] if arguments[0] in _SHOAL_COMMANDS else ["compose"]
        return [*self._command, *group, *arguments]

    def fetch_revision(self, stack: str) -> int:
        """Return the number of the stack's current revision, or 0."""
        stacks = self.engine.call_api("/shoal/v1/cluster/stacks")
        return max((each["Revision"] for each in stacks if each["Name"] == stack), default=0)

    def prune_volumes(self, projects: set[str], volumes: set[str], *, includes_named: bool) -> None:
        self._prune_by_label(STACK_LABEL, projects, includes_named=includes_named)

    def hide_checkouts(self) -> None:
        script = f'mount -t tmpfs -o ro hidden {self.checkouts}; exec "$@"'
        self._wrapper += ["unshare", "--mount", "--propagation", "slave", "sh", "-ec", script, "sh"]

    def _start_daemon(self) -> None:
        self.engine.start(through=self._wrapper)
        if not self.engine.call_api("/info")["Swarm"]["NodeID"]:
            self.engine.docker("swarm", "init", "--advertise-addr", self.engine.address)

    def _observe_services(self, prefix: str) -> Observation:
        observation = Observation()
        for service in self._list("/services", prefix):
            spec = service["Spec"]
            stack = spec["Labels"][STACK_LABEL]
            observation.services.add(spec["Name"])
            container = spec["TaskTemplate"]["ContainerSpec"]
            ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
            observation.ports[spec["Name"]] = tuple(sorted(port["PublishedPort"] for port in ports))
            if (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition") != "none":
                observation.restartable.add(spec["Name"])
            if service.get("Stopped"):
                observation.stopped.add(spec["Name"])
            if container.get("PidMode"):
                observation.pid_sharers.add(spec["Name"])
            modes = filter(None, map(container.get, ("NetworkMode", "IpcMode", "PidMode")))
            observation.namespace_owners[spec["Name"]] = {mode.removeprefix("service:") for mode in modes}
            observation.dependencies[spec["Name"]] = {
                f"{stack}_{each['Service']}" for each in spec.get("DependsOn") or ()
            }
        for volume in self._list("/volumes", prefix)["Volumes"]:
            observation.volume_owners[volume["Name"]] = (volume["Labels"] or {}).get(STACK_LABEL, "")
        return observation

    def _remove_services(self, prefix: str) -> None:
        for project in {split_service_name(name)[0] for name in self._observe_services(prefix).services}:
            self.run(".", ["-p", project, "down"])


@contextmanager
def start_targets(compose: Path, release: str = "") -> Iterator[list[Target]]:
    """Yield Compose on Docker Engine, and then the nodes to compare with it. `release` is a commit for them to run."""
    subprocess.run([REPO / "packaging/peer"], check=True)
    source = install_release(release) / "source" if release else None
    with ExitStack() as stack:
        docker = Target("docker", stack.enter_context(docker_engine(*_DOCKER_FLAGS)), str(compose))
        development = ShoalTarget("development", stack.enter_context(daemon(*DEVELOPMENT_FLAGS, start=False)), source)
        remote = ShoalTarget("remote", stack.enter_context(daemon("--registry", "localhost:5000", start=False)), source)
        server = ShoalTarget("server", stack.enter_context(daemon("--registry", "localhost:5000", start=False)), source)
        remote.hide_checkouts()

        targets = [docker, development, server, remote]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Target.start, targets))
        yield targets
