"""Forms a cluster on a lab of hosts, for failover, membership and chaos tests.

    with lab(managers=3, workers=2) as cluster_lab:
        cluster = cluster_lab.cluster
        cluster.ask("service", "create", "--detach", "--name", "web", "--replicas", "4", IMAGE, *SLEEP)
        cluster.until_running("web", 4)
        leader = cluster.leader()
        leader.kill()  # a power cut; see examples/lab/hosts.py for other faults
        cluster.until(lambda: cluster.leader() != leader, "a new leader is elected")
        leader.start()
        cluster.until_ready()

`cluster_lab` is an `examples.lab.hosts.Lab`, and `cluster` is an `examples.lab.cluster.Cluster`. The lab's hosts (`managers`,
`workers`, `host("worker1")`) have `docker`, `shoal`, `run`, `kill`, `shut_down`, `start`, `freeze`, `thaw` and `fill`. The lab's `cut`,
`drop`, `delay` and `heal` control the links. Every host has the busybox image. Failures raise LabError. On exit the lab is torn down,
and any leaked resource fails the test.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from examples.lab import clock
from examples.lab.cluster import MANAGER_TIMEOUT, Cluster, Node, Task
from examples.lab.hosts import Host, Lab
from examples.lab.layout import BRIDGE, Blueprint, Folder, LabError
from tests.harness import api, warm
from tests.harness.images import busybox_archive
from tests.harness.machine import MOUNTS, cgroup_directories

_TMPFS = Path("/dev/shm")


class _WarmStartHost(Host):
    def launch(self, shoald: list[str]) -> None:
        """Start shoald from a preloaded interpreter, which includes the clock library if hosts have separate clocks."""
        init = self._require_init()
        settings = {"PATH": self.search_path}
        library = ""
        if self.lab.blueprint.clocks:
            name, _, value = clock.install(self.root).partition("=")
            settings[name], library = value, self._clock()
        with open(self.log, "ab") as log:
            warm.launch(shoald, log.fileno(), init.pid, self.group.procs_files(), settings, library)

    def _clock(self) -> str:
        """Return the path of a clock library stored outside the hosts, so that it survives their power cuts."""
        library = self.lab.folder.path / clock.LIBRARY_PATH
        if not library.exists():
            library.parent.mkdir()
            clock.install(self.lab.folder.path)
        return str(library)


class _ApiCluster(Cluster[Host]):
    """Queries the cluster through the API rather than the CLI, because tests spend most of their time polling."""

    def manages(self, machine: Host) -> bool:
        return bool(call_host_api(machine, "/nodes"))

    def nodes(self) -> list[Node]:
        return [
            Node(
                node["ID"],
                node["Description"]["Hostname"],
                node["Status"]["State"].capitalize(),
                node["Spec"]["Availability"].capitalize(),
                _manager_status(node.get("ManagerStatus") or {}),
            )
            for node in self._get("/nodes")
        ]

    def tasks(self, service: str) -> list[Task]:
        names = {node.id: node.host for node in self.nodes()}
        return [
            Task(
                task["ID"],
                f"{service}.{task.get('Slot') or task['NodeID']}",
                names.get(task.get("NodeID", ""), ""),
                task["DesiredState"].capitalize(),
                task["Status"]["State"].capitalize(),
                task["Status"].get("Err", ""),
            )
            for task in self._get("/tasks", filters={"service": [service]})
        ]

    def _get(self, path: str, **query: Any) -> Any:
        return self.first(lambda host: call_host_api(host, path, timeout=MANAGER_TIMEOUT, **query))


def _manager_status(status: dict[str, Any]) -> str:
    return "Leader" if status.get("Leader") else status.get("Reachability", "").capitalize()


class ClusterLab(Lab):
    """Extends a lab with the cluster that runs on it."""

    host_kind = _WarmStartHost

    @property
    def cluster(self) -> Cluster[Host]:
        return _ApiCluster(self.hosts)


class _ColdStartLab(ClusterLab):
    host_kind = Host  # type: ignore[assignment]


def call_host_api(host: Host, path: str, **query: Any) -> Any:
    """Call a host's API directly and return the decoded JSON. Raises LabError on failure."""
    try:
        return api.request_json(Path(host.url.removeprefix("unix://")), path, **query)
    except (OSError, AssertionError) as error:
        raise LabError(str(error)) from None


def service_containers(host: Host, service: str) -> list[str]:
    """Return the short IDs of a service's running containers on a host."""
    label = f"com.docker.swarm.service.name={service}"
    return [container["Id"][:12] for container in call_host_api(host, "/containers/json", filters={"label": [label]})]


def tasks_on(host: Host) -> set[str]:
    """Return the IDs of the tasks whose containers run on a host, regardless of the managers' view."""
    labels = [container["Labels"] for container in call_host_api(host, "/containers/json")]
    return {
        container_labels["com.docker.swarm.task.id"]
        for container_labels in labels
        if "com.docker.swarm.task.id" in container_labels
    }


@contextmanager
def lab(
    managers: int = 3, workers: int = 2, *flags: str, form: bool = True, new: bool = False, **more: Any
) -> Iterator[ClusterLab]:
    """Start a lab and, if `form` is set, form a cluster and wait until all nodes are ready.

    `flags` are passed to every shoald, and `more` to the Blueprint. With `new`, daemons and their children start in fresh
    interpreters, as in production.
    """
    folder = Folder(_TMPFS / f"shoal-lab-{os.urandom(3).hex()}")
    cluster_lab = (_ColdStartLab if new else ClusterLab).up(
        folder, Blueprint(managers=managers, workers=workers, flags=list(flags), **more)
    )
    try:
        cluster_lab.load(busybox_archive())
        if form:
            cluster_lab.cluster.form()
        yield cluster_lab
    finally:
        cluster_lab.down()
    leaks = traces(folder, cluster_lab.blueprint)
    assert not leaks, f"the lab leaked resources: {leaks}"


def traces(folder: Folder, blueprint: Blueprint) -> list[str]:
    """Return the resources that a lab left on this machine.

    They are matched by name, because other labs and processes run concurrently.
    """
    link_names = {BRIDGE, *(host.name for host in blueprint.hosts())}
    directories = [folder.path, *cgroup_directories(folder.group)]
    return [
        *(f"directory {path}" for path in directories if path.exists()),
        *(f"link {name}" for _, name in socket.if_nameindex() if name in link_names),
        *(f"mount {line}" for line in MOUNTS.read_text().splitlines() if folder.path.name in line),
    ]
