"""Runs a site, a long job on each server, and PostgreSQL with one replica. Daemons and the volume have default settings.

Each server also has the only task of a stateless service, its *page*, which any other server could run.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from examples.lab.host import Host
from tests.databases.life import disks
from tests.databases.life.site import TIMER_ALLOWANCE, Site, require, retry
from tests.databases.row_cluster import STACK, VOLUME
from tests.harness import warm
from tests.harness.lab import ClusterLab, service_containers
from tests.harness.release import booted_lab, install_release
from tests.harness.upstream import UPSTREAM, Upstream, upstream

DATABASE = f"{STACK}_db"
JOB = f"{STACK}_report"
WEB = f"{STACK}_web"
CACHE = "cache"
DISK_SIZE = 4 << 30  # bytes

_JOB_COMMAND = ["sleep", "1000d"]
_STARTUP_DIRECTORY = "/etc/startup"  # on each server; no web server finishes starting while it contains `blocked`


def route_hostname(service: str) -> str:
    return f"{service.removeprefix(f'{STACK}_')}.internal"


def identify_service(command: Sequence[str]) -> str:
    """Return the service whose application has this command line, or ""."""
    match command:
        case [_, "httpd", *_, "-r", service]:
            return service
        case [program, "-D", "/data/db", *_] if program.endswith("/postgres"):
            return DATABASE
    return JOB if command == _JOB_COMMAND else ""


def _server_command(service: str, busybox: str) -> list[str]:
    """Return the command of a web server, which serves the image's /www or an empty page."""
    wait = f"while [ -e /startup/blocked ]; do {busybox} sleep 0.2; done"
    create_page = f"{busybox} mkdir -p /www; {busybox} touch /www/index.html"
    return [busybox, "sh", "-c", f"{wait}; {create_page}; exec {busybox} httpd -f -h /www -r {service}"]


def _stateless_service(service: str, busybox: str) -> dict[str, Any]:
    return {
        "init": True,
        "restart": "always",
        "command": _server_command(service, busybox),
        "volumes": [f"{_STARTUP_DIRECTORY}:/startup:ro"],
        "x-shoal": {"web": {"address": f"http://{route_hostname(service)}", "port": 80}},
    }


class Topology(NamedTuple):
    servers: int
    managers: int

    def __str__(self) -> str:
        return f"--servers {self.servers} --managers {self.managers}"


class DisturbedSite(Site):
    """The first server is a manager. The last one is the volume's primary, and the one before it has the replica."""

    def __init__(self, cluster_lab: ClusterLab, registry: Upstream, copies: int) -> None:
        super().__init__(cluster_lab, registry, len(cluster_lab.hosts))
        self._copies = copies
        self.nat_host: Host | None = None
        self.pages = {f"{STACK}_page{number}": host for number, host in enumerate(cluster_lab.hosts, 1)}
        self.stateless_services = [WEB, *self.pages]
        self.are_starts_blocked = False

    @property
    def workers(self) -> list[Host]:
        return self.others(self.managers)

    def others(self, hosts: Collection[Host]) -> list[Host]:
        return [host for host in self.members if host not in hosts]

    def is_quorum(self, hosts: Collection[Host]) -> bool:
        return 2 * sum(host in hosts for host in self.managers) > len(self.managers)

    @property
    def external_image(self) -> str:
        return self._database_service()["image"]

    def replica(self) -> Host:
        """Return the server with the newest replica, or the only server."""
        primary = self.primary()
        others = [host for host in self.members if host is not primary]
        return max(others, key=disks.replica_time, default=primary)

    def find_replica(self) -> Host:
        """Like `replica`, but raises LabError while a sync makes the replica unreadable."""
        replica = self.replica()
        require(self.size == 1 or disks.replica_time(replica), "the volume has no replica")
        return replica

    def create(self) -> None:
        for host in self.lab.hosts:
            self.join(host, "--advertise-addr", host.ip, as_manager=host.is_manager)
            host.run("mkdir", _STARTUP_DIRECTORY)
        self._create_project()
        self._place_volume()
        with self._confining_pages(self.pages):
            self.deploy()
        self.start_missing_jobs()

    def _place_volume(self) -> None:
        others = self.members[:-1]
        for host in others:
            self.shoal("node", "update", "--availability", "pause", host.name)
        self._deploy_services({"db": self._database_service()})
        for host in reversed(others):
            self.shoal("node", "update", "--availability", "active", host.name)
            retry(partial(self.require_replica, since=0))

    def require_replica(self, since: float) -> None:
        if self.size > 1:
            require(disks.replica_time(self.replica()) > since, "the volume has no current replica")

    def deploy(self) -> None:
        """Deploy a new release of the site, and leave the other services unchanged."""
        web = _stateless_service(WEB, "/busybox") | {
            "build": ".",
            "healthcheck": {
                "test": ["CMD", "/busybox", "wget", "-qO-", "http://127.0.0.1/"],
                "interval": "1s",
                "start_interval": "1s",
                "start_period": "10m",
            },
            "deploy": {"replicas": self.size, "update_config": {"parallelism": 0, "monitor": "1s"}},
        }
        report = {
            "image": self.external_image,
            "init": True,
            "command": _JOB_COMMAND,
            "x-shoal": {"schedule": "0 3 29 2 *"},  # runs are started by command
        }
        pages = {page.removeprefix(f"{STACK}_"): self._page_service(page) for page in self.pages}
        self._deploy_services({"db": self._database_service(), "report": report, "web": web, **pages})

    def _page_service(self, page: str) -> dict[str, Any]:
        return _stateless_service(page, "busybox") | {
            "image": self.external_image,
            "deploy": {"placement": {"constraints": [f"node.labels.{page}==allowed"]}},
        }

    def _deploy_services(self, services: dict[str, object]) -> None:
        self._deploy(services, {"x-shoal": {"copies": self._copies}})

    def start_missing_jobs(self) -> None:
        """Start runs until each server has one. The scheduler spreads them."""
        for _ in self._servers_without_job():
            self.shoal("service", "run", "--detach", JOB)
        retry(lambda: require(not (idle := self._servers_without_job()), f"no job runs on {idle}"))

    def _servers_without_job(self) -> list[str]:
        return [host.name for host in self.members if not service_containers(host, JOB)]

    def start_cache(self) -> None:
        """Start a service with a task on each server. It writes to a volume, so it is not stateless, but nothing ties it to a server."""
        options = (
            f"--name={CACHE}",
            f"--replicas={self.size}",
            "--init",
            "--mount=type=volume,target=/cache",
            f"--mount=type=bind,source={_STARTUP_DIRECTORY},target=/startup,readonly",
            "--health-cmd=wget -qO- http://127.0.0.1/",
            "--health-start-interval=1s",
            "--health-start-period=10m",
            "--update-monitor=1s",
        )
        self.shoal("service", "create", "--quiet", *options, self.external_image, *_server_command(CACHE, "busybox"))
        for host in self.members:
            _require_task(host, CACHE)

    def restore_placement(self) -> None:
        """Return the volume and the pages to their servers, so that every step starts with the same layout."""
        if self.primary() is not self.members[-1]:
            self.shoal("volume", "move", VOLUME, self.members[-1].name)

        moved = {page: host for page, host in self.pages.items() if not service_containers(host, page)}
        if moved:
            with self._confining_pages(moved):
                for page, host in moved.items():
                    retry(partial(_require_task, host, page))

    @contextmanager
    def _confining_pages(self, pages: dict[str, Host]) -> Iterator[None]:
        """Allow each of these pages only on its server, and afterwards on all servers."""
        for host in self.members:
            labels = {page: "allowed" if host is server else "denied" for page, server in pages.items()}
            self._label(host, labels)
        yield
        for host in self.members:
            self._label(host, dict.fromkeys(pages, "allowed"))

    def _label(self, host: Host, labels: dict[str, str]) -> None:
        options = [f"--label-add={name}={value}" for name, value in labels.items()]
        retry(partial(self.shoal, "node", "update", *options, host.name))

    def block_starts(self) -> None:
        """Keep new web servers from becoming ready, like an application that starts slowly."""
        self.are_starts_blocked = True
        for host in self.members:
            host.run("touch", f"{_STARTUP_DIRECTORY}/blocked")

    def unblock_starts(self) -> None:
        if self.are_starts_blocked:
            for host in self.members:
                host.run("rm", f"{_STARTUP_DIRECTORY}/blocked")
        self.are_starts_blocked = False

    def run_status(self, host: Host) -> tuple[int, str]:
        """Return the exit code and the JSON output of `shoal status`. It prints no report if it reaches no manager."""
        command = self.outside(sys.executable, "-m", "shoal", "-H", host.url, "status", "--json", STACK)
        result = subprocess.run(command, capture_output=True, text=True, input="", timeout=TIMER_ALLOWANCE, check=False)
        return result.returncode, result.stdout


def _require_task(host: Host, service: str) -> None:
    require(service_containers(host, service), f"{service} does not run on {host.name}")


@contextmanager
def disturbed_site(
    topology: Topology, disk: Path, *, release: str | None = None, copies: int = 1, has_nat: bool = True
) -> Iterator[DisturbedSite]:
    """Start the hosts and the registry of a site that is not created yet.

    `release` is the commit that the daemons and the client run. With `has_nat`, the first server is behind 1:1 NAT.
    """
    with (
        booted_lab(
            managers=topology.managers,
            workers=topology.servers - topology.managers,
            flags=["--insecure-registries", UPSTREAM],
            disk=DISK_SIZE,
            disks=str(disk),
            boot_ids=True,
        ) as cluster_lab,
        upstream(cluster_lab) as registry,
        warm.use_fork_server(),
    ):
        site = DisturbedSite(cluster_lab, registry, copies)
        if release:
            site.client_source = install_release(release) / "source"
        if has_nat:
            site.nat_host = cluster_lab.hosts[0]
            site.nat_host.put_behind_nat("one-to-one")
        for host in cluster_lab.hosts:
            if release:
                host.install(release)
            host.spawn()
        for host in cluster_lab.hosts:
            host.wait()
        yield site
