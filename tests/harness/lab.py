"""A formed cluster on a lab of hosts, for tests of failover, membership and chaos.

    with lab(managers=3, workers=2) as made:
        made.cluster.ask("service", "create", "--detach", "--name", "web", "--replicas", "4", IMAGE, *SLEEP)
        made.cluster.until_running("web", 4)
        leader = made.cluster.leader()
        leader.kill()                                   # a power cut; made.cut("manager1"), leader.freeze(), … : examples/lab/hosts.py
        made.cluster.until(lambda: made.cluster.leader() != leader, "another one leads")
        leader.start()
        made.cluster.until_ready()

`made` is an `examples.lab.hosts.Lab` with the cluster on it (`made.cluster`, an `examples.lab.cluster.Cluster`): hosts are
`made.managers`, `made.workers`, `made.host("worker1")`, each with `docker`, `shoal`, `run`, `kill`, `stop`, `start`, `freeze`, `thaw` and
`fill`; links are `made.cut`, `drop`, `slow`, `heal`. The busybox image is loaded on every host. What fails raises LabError, a sentence.
On the way out everything is taken away, and it is an error when the machine still holds anything of the lab.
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
from tests.harness.machine import MOUNTS

_TMPFS = Path("/dev/shm")


class _WarmStartHost(Host):
    def launch(self, shoald: list[str]) -> None:
        """From a stock of loaded modules: one that has the clock's library where hosts have clocks of their own."""
        init, settings, library = self._require_init(), {}, ""
        if self.lab.blueprint.clocks:
            name, _, value = clock.install(self.root).partition("=")
            settings[name], library = value, self._clock()
        with open(self.log, "ab") as log:
            warm.launch(shoald, log.fileno(), init.pid, self.group.procs_files(), settings, library)

    def _clock(self) -> str:
        """The library outside of all hosts: it outlives their power cuts."""
        library = self.lab.folder.path / clock.LIBRARY_PATH
        if not library.exists():
            library.parent.mkdir()
            clock.install(self.lab.folder.path)
        return str(library)


class _ApiCluster(Cluster[Host]):
    """Looks at the cluster by the API: tests do little else while they wait."""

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
    """A lab with a cluster on it."""

    host_kind = _WarmStartHost

    @property
    def cluster(self) -> Cluster[Host]:
        return _ApiCluster(self.hosts)


class _ColdStartLab(ClusterLab):
    host_kind = Host  # type: ignore[assignment]


def call_host_api(host: Host, path: str, **query: Any) -> Any:
    """An answer of a host's API, by no client's program, as `api.ask` has it. Raises LabError where that fails."""
    try:
        return api.request_json(Path(host.url.removeprefix("unix://")), path, **query)
    except (OSError, AssertionError) as error:
        raise LabError(str(error)) from None


def service_containers(host: Host, service: str) -> list[str]:
    """Short ids of a service's containers that run on a host."""
    label = f"com.docker.swarm.service.name={service}"
    return [one["Id"][:12] for one in call_host_api(host, "/containers/json", filters={"label": [label]})]


def tasks_on(host: Host) -> set[str]:
    """Ids of the tasks whose containers run on a host, whatever the managers think."""
    labels = [one["Labels"] for one in call_host_api(host, "/containers/json")]
    return {found["com.docker.swarm.task.id"] for found in labels if "com.docker.swarm.task.id" in found}


@contextmanager
def lab(
    managers: int = 3, workers: int = 2, *flags: str, form: bool = True, new: bool = False, **more: Any
) -> Iterator[ClusterLab]:
    """A lab (with `form`, as one cluster whose nodes are all ready); `flags` are every shoald's, `more` is the Blueprint's.
    With `new`, daemons and their children are new interpreters, as users have them."""
    folder = Folder(_TMPFS / f"shoal-lab-{os.urandom(3).hex()}")
    made = (_ColdStartLab if new else ClusterLab).up(
        folder, Blueprint(managers=managers, workers=workers, flags=list(flags), **more)
    )
    try:
        made.load(busybox_archive())
        if form:
            made.cluster.form()
        yield made
    finally:
        made.down()
    left = traces(folder, made.blueprint)
    assert not left, f"the lab has left something behind: {left}"


def traces(folder: Folder, blueprint: Blueprint) -> list[str]:
    """What this machine holds of a lab, by its own names: other labs and programs come and go meanwhile."""
    own = {BRIDGE, *(host.name for host in blueprint.hosts())}
    folders = [folder.path, *Path("/sys/fs/cgroup").glob(f"*/{folder.group}")]
    return [
        *(f"folder {path}" for path in folders if path.exists()),
        *(f"link {name}" for _, name in socket.if_nameindex() if name in own),
        *(f"mount {line}" for line in MOUNTS.read_text().splitlines() if folder.path.name in line),
    ]
