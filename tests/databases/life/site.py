"""Runs a shop on lab servers: PostgreSQL from an external registry, a built web server, and backups on two of the nodes."""

from __future__ import annotations

import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

from common.identity.certificate import Certificate
from common.identity.file import NodeIdentity, NodeIdentityFile
from examples.lab.cluster import MANAGER_TIMEOUT, PORT
from examples.lab.host import REPO, Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor, run
from tests.databases.life.memory_store import store_service
from tests.databases.row_cluster import NETWORKED_POSTGRES, STACK, TARGET, VOLUME, database_service
from tests.harness import warm
from tests.harness.images import BUSYBOX, busybox_layer, layer
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.upstream import UPSTREAM, Upstream, upstream

FAILOVER_AFTER = 20  # seconds; with less, fencing stops the database whenever a loaded machine stalls
TIMER_ALLOWANCE = 90  # seconds; Shoal retries some repairs only once a minute
WORK_ALLOWANCE = 15  # seconds, on an idle machine
POLL_INTERVAL = 0.5  # seconds
REPORT_INTERVAL = 30  # seconds before a wait is logged
WEB_PORT = 8080
WEB_REPLICAS = 2
_DOCKERFILE = """\
FROM scratch
COPY busybox /
COPY index.html /www/
CMD ["/busybox", "httpd", "-f", "-h", "/www"]
"""

T = TypeVar("T")


def log(text: str) -> None:
    print(time.strftime("%T", time.gmtime()), text, flush=True)  # in UTC, like the hosts' logs


def require(condition: object, problem: str) -> None:
    if not condition:
        raise LabError(problem)


def _timeout() -> float:
    return TIMER_ALLOWANCE + WORK_ALLOWANCE * load_factor()


def retry(attempt: Callable[[], T]) -> T:
    """Call `attempt` until it raises no LabError, and return its result. Raises the last error after the timeout."""
    started = time.monotonic()
    next_report = REPORT_INTERVAL
    while True:
        try:
            return attempt()
        except LabError as error:
            elapsed = time.monotonic() - started
            if elapsed > _timeout():
                raise
            if elapsed > next_report:
                log(f"  after {elapsed:.0f} s: {error}")
                next_report *= 2
        time.sleep(POLL_INTERVAL)


class Site:
    """Operates the cluster as its admin does. Of two servers one is a manager, and of three all are.

    The lab's hosts beyond `size` are spares for replacements, so the hosts' names do not determine their roles.
    """

    def __init__(self, cluster_lab: ClusterLab, registry: Upstream, size: int) -> None:
        self.lab = cluster_lab
        self.registry = registry
        self.size = size
        self.node_ids: dict[Host, str] = {}  # of the members
        self.managers: list[Host] = []
        self.release = 0  # the page that the web server should serve
        self.client_source = REPO
        self._deploy_count = 0
        self._database_version = 0
        self._clock_offset = 0
        self._project = cluster_lab.folder.path / STACK

    @property
    def members(self) -> list[Host]:
        return [*self.node_ids]

    @property
    def running(self) -> list[Host]:
        return [host for host in self.members if host.init is not None]

    @property
    def has_quorum(self) -> bool:
        return 2 * sum(host.init is not None for host in self.managers) > len(self.managers)

    def now(self) -> float:
        return time.time() + self._clock_offset

    def advance_clocks(self, seconds: int) -> None:
        self._clock_offset += seconds
        for host in self.running:
            host.set_clock(self._clock_offset)

    # -- clients

    def outside(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on the lab's bridge."""
        return ["nsenter", f"--net=/proc/{self.lab.rack.require_init().pid}/ns/net", "--", *command]

    def _manager(self) -> Host:
        managers = [host for host in self.managers if host.init is not None]
        require(managers, "all managers are off")
        return managers[0]

    def shoal(self, *arguments: str, host: Host | None = None) -> str:
        client = ("env", f"--chdir={self.client_source}", sys.executable, "-m", "shoal")
        command = self.outside(*client, "-H", (host or self._manager()).url, *arguments)
        return run(*command, stdin="", timeout=_timeout())

    def call(self, path: str, host: Host | None = None, **options: Any) -> Any:
        return call_host_api(host or self._manager(), path, timeout=MANAGER_TIMEOUT * load_factor(), **options)

    def node(self, host: Host) -> dict[str, Any]:
        return self.call(f"/nodes/{self.node_ids[host]}")

    def status(self) -> dict[str, Any]:
        return self.call("/shoal/v1/cluster/status")

    def volume(self, name: str = VOLUME) -> dict[str, Any]:
        return next(volume for volume in self.call("/shoal/v1/cluster/volumes") if volume["Name"] == name)

    def primary(self) -> Host:
        return self.lab.host(self.volume()["Home"])

    def leader(self) -> Host:
        leaders = [host for host in self.managers if self.node(host).get("ManagerStatus", {}).get("Leader")]
        require(leaders, "the cluster has no leader")
        return leaders[0]

    def identity(self, host: Host) -> NodeIdentity:
        return NodeIdentityFile(host.disk / "shoal").load()

    def certificate(self, host: Host) -> Certificate:
        return Certificate.from_pem(self.identity(host).certificate)

    def describe(self) -> str:
        """Return the managers' view of the cluster, for diagnosing a failure."""
        outputs = []
        for command in ("node ls", "volume ls --cluster", f"stack ps --no-trunc {STACK}", "doctor"):
            try:
                outputs.append(self.shoal(*command.split()))
            except LabError as error:
                outputs.append(str(error))
        return "\n".join(outputs)

    # -- commands

    def boot(self, host: Host) -> None:
        host.boot()
        host.set_clock(self._clock_offset)
        host.start()

    def join(self, host: Host, *flags: str, as_manager: bool) -> None:
        """Add a standalone node to the cluster, or create the cluster on it."""
        retry(lambda: self.call("/nodes", host))
        if self.managers:
            token = retry(lambda: self.call("/swarm"))["JoinTokens"]["Manager" if as_manager else "Worker"]
            try:
                self.shoal("swarm", "join", *flags, "--token", token, f"{self._manager().ip}:{PORT}", host=host)
            except LabError as error:
                if "continue in the background" not in str(error):  # on a slow machine
                    raise
        else:
            self.shoal("swarm", "init", *flags, host=host)

        self.node_ids[host] = retry(lambda: self.call("/info", host))["Swarm"]["NodeID"]
        if as_manager:
            self.managers.append(host)
        retry(lambda: self.require_ready(host))

    def require_ready(self, host: Host) -> None:
        node = self.node(host)
        require(node["Status"]["State"] == "ready", f"{host.name} is {node['Status']}")
        if host in self.managers:
            manager = node.get("ManagerStatus", {})
            is_reachable = manager.get("Reachability") == "reachable" and manager["Addr"] == f"{host.ip}:{PORT}"
            require(is_reachable, f"the manager on {host.name} at {host.ip} is {manager}")

    def publish_database_image(self) -> None:
        self._database_version += 1
        version = layer({"version": b"%d" % self._database_version})
        self.registry.push(f"database:{self._database_version}", [busybox_layer(), version])

    def _database_service(self) -> dict[str, Any]:
        image = f"{UPSTREAM}/database:{self._database_version}"
        return database_service(NETWORKED_POSTGRES) | {"image": image, "ports": ["0.0.0.0:5432:5432"]}

    def deploy(self) -> None:
        """Deploy a new release of the web server, and the newest image of the database."""
        database = self._database_service() | {"stop_grace_period": "4s"}
        web = {
            "build": ".",
            "init": True,
            "restart": "always",
            "ports": [f"{WEB_PORT}:80"],
            "deploy": {"replicas": WEB_REPLICAS, "update_config": {"parallelism": 0, "monitor": "1s"}},
        }
        volume = {"x-shoal": {"copies": self.size - 1, "failover_after": f"{FAILOVER_AFTER}s", "every": "3s"}}
        self._deploy({"db": database, "store": store_service(database["image"]), "web": web}, {"data": volume})

    def _deploy(self, services: dict[str, Any], volumes: dict[str, Any]) -> None:
        file = self._project / "compose.json"
        file.write_text(json.dumps({"services": services, "volumes": volumes}))

        self._deploy_count += 1
        self.release = self._deploy_count
        (self._project / "index.html").write_text(str(self.release))
        self.shoal("up", "--wait", "--build", "-f", str(file))

    def create(self) -> None:
        *servers, spare = self.lab.hosts
        spare.erase_disk()
        for host in servers:
            self.join(host, as_manager=self.size > 2 or not self.managers)
        self.shoal("volume", "target", "add", TARGET, f"nodes:{servers[0].name},{servers[1].name}")
        self._create_project()
        self.deploy()

    def _create_project(self) -> None:
        self._project.mkdir()
        shutil.copy(BUSYBOX, self._project)
        (self._project / "Dockerfile").write_text(_DOCKERFILE)
        self.publish_database_image()


@contextmanager
def lab_site(servers: int, disk: Path) -> Iterator[Site]:
    """Start the hosts and the registry of a site that is not created yet. `disk` is a directory on a real disk."""
    flags = "--insecure-registries", UPSTREAM
    with (
        lab(0, servers + 1, *flags, form=False, disks=str(disk), clocks=True, boot_ids=True) as cluster_lab,
        upstream(cluster_lab) as registry,
        warm.use_fork_server(),
    ):
        yield Site(cluster_lab, registry, servers)
