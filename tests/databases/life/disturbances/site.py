"""Runs a site, a long job on each server, and PostgreSQL with one replica. Daemons and the volume have default settings.

Each server also has the only task of a stateless service, its *page*, which any other server could run.
With `has_extras`, the stack also has the services of extras.py, and every page but the first has a sidecar.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from examples.lab.host import Host
from tests.databases.life import disks
from tests.databases.life.disturbances import extras
from tests.databases.life.disturbances.extras import LEDGER, LOG_VOLUME, MIGRATION, SOLE_WRITER, STARTUP_DIRECTORY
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


def _short_name(name: str) -> str:
    return name.removeprefix(f"{STACK}_")


def route_hostname(service: str) -> str:
    return f"{_short_name(service)}.internal"


def identify_service(command: Sequence[str]) -> str:
    """Return the service whose application has this command line, or ""."""
    match command:
        case [_, "httpd", *_, "-r", service]:
            return service
        case ["sh", "-c", _, service] if service.startswith(f"{STACK}_"):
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
        "volumes": [f"{STARTUP_DIRECTORY}:/startup:ro"],
        "x-shoal": {"web": {"address": f"http://{route_hostname(service)}", "port": 80}},
    }


class Topology(NamedTuple):
    servers: int
    managers: int

    def __str__(self) -> str:
        return f"--servers {self.servers} --managers {self.managers}"


class DisturbedSite(Site):
    """The first server is a manager. The last one is the volume's primary, and the one before it has the replica."""

    def __init__(self, cluster_lab: ClusterLab, registry: Upstream, copies: int, *, has_extras: bool) -> None:
        super().__init__(cluster_lab, registry, len(cluster_lab.hosts))
        self._copies = copies
        self.nat_host: Host | None = None
        self.pages = {f"{STACK}_page{number}": host for number, host in enumerate(cluster_lab.hosts, 1)}
        self.stateless_services = [WEB, *self.pages]
        self.are_starts_blocked = False

        self.has_extras = has_extras
        self.volumes = [VOLUME]
        self.volume_writers = [DATABASE]
        self.sidecars: dict[str, str] = {}  # their owners
        self.homes = self.pages.copy()  # the server on which each of these services starts a step
        self._sole_writer_version = 1
        if has_extras:
            self.volumes.append(LOG_VOLUME)
            self.volume_writers.append(LEDGER)
            self.sidecars = {f"{page}-sidecar": page for page in [*self.pages][1:]}
            self.homes[SOLE_WRITER] = cluster_lab.hosts[-1]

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
            host.run("mkdir", STARTUP_DIRECTORY, extras.SHARED_DIRECTORY)
            self._label(host, {MIGRATION: "allowed"})
        if self.has_extras:
            self.shoal("swarm", "update", "--shared-paths", extras.SHARED_DIRECTORY)
        self._create_project()
        self._place_volume()
        with self._confining(self.homes):
            self.deploy()
        self.start_missing_jobs()

    def _place_volume(self) -> None:
        others = self.members[:-1]
        for host in others:
            self.shoal("node", "update", "--availability", "pause", host.name)
        self._deploy_with_database({})
        for host in reversed(others):
            self.shoal("node", "update", "--availability", "active", host.name)
            retry(partial(self.require_replica, since=0))

    def require_replica(self, since: float) -> None:
        if self.size > 1:
            replica = self.replica()
            for volume in self.volumes:
                require(disks.replica_time(replica, volume) > since, f"{volume} has no current replica")

    def deploy(self) -> None:
        """Deploy a new release of the site, which runs the migration first. The other services stay unchanged."""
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
        services = {JOB: report, WEB: web, **{page: self._page_service(page) for page in self.pages}}
        if self.has_extras:
            web["depends_on"] = {_short_name(MIGRATION): {"condition": "service_completed_successfully"}}
            services[MIGRATION] = extras.migration_service(self.external_image)
            services[SOLE_WRITER] = extras.sole_writer_service(self.external_image, self._sole_writer_version)
        for sidecar, owner in self.sidecars.items():
            services[sidecar] = extras.sidecar_service(sidecar, self.external_image, _short_name(owner))
        self._deploy_with_database(services)

    def _page_service(self, page: str) -> dict[str, Any]:
        return _stateless_service(page, "busybox") | {"image": self.external_image} | extras.placement_by_label(page)

    def _deploy_with_database(self, others: dict[str, Any]) -> None:
        services = {DATABASE: self._database_service(), **others}
        if self.has_extras:
            services[LEDGER] = extras.ledger_service(self.external_image)
        self._deploy(
            {_short_name(name): service for name, service in services.items()},
            {_short_name(name): {"x-shoal": {"copies": self._copies}} for name in self.volumes},
        )

    @contextmanager
    def migrating(self, host: Host) -> Iterator[Callable[[], None]]:
        """Start a deploy whose migration runs on this server until the block ends. Any other server could run it too.

        Yields a function that supersedes the deploy with one that also changes the sole writer. The last deploy must succeed.
        """
        marker = f"{STARTUP_DIRECTORY}/migrating"
        deploys: list[Future[None]] = []

        def supersede() -> None:
            self._sole_writer_version += 1
            deploys.append(pool.submit(self.deploy))
            retry(self._require_new_sole_writer_spec)

        for member in self.members:
            member.run("touch", marker)
        with ThreadPoolExecutor() as pool:
            try:
                with self._confining({MIGRATION: host}):
                    deploys.append(pool.submit(self.deploy))
                    retry(partial(_require_task, host, MIGRATION))
                yield supersede
            finally:
                for member in self.members:
                    member.run("rm", marker)
        deploys[-1].result()

    def _require_new_sole_writer_spec(self) -> None:
        environment = self.call(f"/services/{SOLE_WRITER}")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        require(f"VERSION={self._sole_writer_version}" in environment, f"the deploy has not updated {SOLE_WRITER}")

    def count_ledger_records(self, volume: str) -> dict[str, int]:
        """Return the number of records in each of the ledger's files on the primary."""
        files = disks.volume_directory(self.primary(), volume).glob(f"{extras.LEDGER_FILE_PREFIX}*")
        return {file.name: file.stat().st_size for file in files}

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
            f"--mount=type=bind,source={STARTUP_DIRECTORY},target=/startup,readonly",
            "--health-cmd=wget -qO- http://127.0.0.1/",
            "--health-start-interval=1s",
            "--health-start-period=10m",
            "--update-monitor=1s",
        )
        self.shoal("service", "create", "--quiet", *options, self.external_image, *_server_command(CACHE, "busybox"))
        for host in self.members:
            _require_task(host, CACHE)

    def restore_placement(self) -> None:
        """Return the volumes, the pages and the sole writer to their servers, so that every step starts with the same layout."""
        if self.primary() is not self.members[-1]:
            self.shoal("volume", "move", VOLUME, self.members[-1].name)

        moved = {service: host for service, host in self.homes.items() if not service_containers(host, service)}
        if moved:
            with self._confining(moved):
                for service, host in moved.items():
                    retry(partial(_require_task, host, service))

    @contextmanager
    def _confining(self, homes: dict[str, Host]) -> Iterator[None]:
        """Allow each of these services only on its server, and afterwards on all servers."""
        for host in self.members:
            labels = {service: "allowed" if host is home else "denied" for service, home in homes.items()}
            self._label(host, labels)
        yield
        for host in self.members:
            self._label(host, dict.fromkeys(homes, "allowed"))

    def _label(self, host: Host, labels: dict[str, str]) -> None:
        options = [f"--label-add={name}={value}" for name, value in labels.items()]
        retry(partial(self.shoal, "node", "update", *options, host.name))

    def block_starts(self) -> None:
        """Keep new web servers from becoming ready, like an application that starts slowly."""
        self.are_starts_blocked = True
        for host in self.members:
            host.run("touch", f"{STARTUP_DIRECTORY}/blocked")

    def unblock_starts(self) -> None:
        if self.are_starts_blocked:
            for host in self.members:
                host.run("rm", f"{STARTUP_DIRECTORY}/blocked")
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
    topology: Topology,
    disk: Path,
    *,
    release: str | None = None,
    copies: int = 1,
    has_nat: bool = True,
    has_extras: bool = False,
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
        site = DisturbedSite(cluster_lab, registry, copies, has_extras=has_extras)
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
