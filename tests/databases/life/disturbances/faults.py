"""Applies the disturbances. Each starts on a healthy cluster, and has undone itself when it returns.

A disturbance takes a duration and all servers, in the order of its step. Most affect only the first of them.
"""

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple

from examples.lab.cluster import PORT
from examples.lab.host import Host
from examples.lab.nat import hairpin_script
from tests.databases.life.disturbances.extras import SOLE_WRITER
from tests.databases.life.disturbances.oracle import Guarantee, Oracle
from tests.databases.life.disturbances.outages import Outages, join_names
from tests.databases.life.disturbances.site import DISK_SIZE, WEB, DisturbedSite
from tests.databases.life.site import require, retry
from tests.harness.images import busybox_layer, layer
from tests.harness.lab import service_containers
from tests.harness.upstream import UPSTREAM

RECONNECT_INTERVAL = 3  # seconds between two servers' returns; no grace period ends before the last one
LOW_DISK_BYTES = DISK_SIZE // 25  # pressure starts at 5%
_UNTIL_SIGTERM = "sh", "-c", "trap 'exit 0' TERM; sleep 2147483647 & wait"
_BLOCK_MANAGER_PORT = f"""
table inet outage {{
  chain input {{
    type filter hook input priority 0
    iifname "eth0" tcp dport {PORT} reject with tcp reset
    iifname "eth0" tcp sport {PORT} drop
  }}
}}
"""


def _sleep_until(deadline: float) -> None:
    time.sleep(max(0, deadline - time.monotonic()))


class Disturbances:
    def __init__(self, site: DisturbedSite, oracle: Oracle) -> None:
        self._site = site
        self._oracle = oracle
        self._outages = Outages(site, oracle)
        self._serial_numbers = itertools.count(1)

    # -- stalls

    def daemon_stall(self, seconds: int, hosts: Sequence[Host]) -> None:
        self._stall(hosts[0], self._outages.process_stall(hosts[0]), seconds)

    def manager_stall(self, seconds: int, hosts: Sequence[Host]) -> None:
        manager = self._first_manager(hosts)
        self._stall(manager, self._outages.process_stall(manager, "manager"), seconds)

    def disk_stall(self, seconds: int, hosts: Sequence[Host]) -> None:
        self._stall(hosts[0], self._outages.disk_stall(hosts[0]), seconds)

    def manager_disk_stall(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Outlast the lease of the database, which runs on another server."""
        manager = self._first_manager_without_database(hosts)
        self._stall(manager, self._outages.disk_stall(manager), seconds)

    def _stall(self, host: Host, stall: AbstractContextManager[None], seconds: int) -> None:
        with self._short_job(host) as finish_job:
            deadline = time.monotonic() + seconds
            with stall:
                finish_job()
                _sleep_until(deadline)

    def _first_manager(self, hosts: Sequence[Host]) -> Host:
        return next(host for host in hosts if host in self._site.managers)

    def _first_manager_without_database(self, hosts: Sequence[Host]) -> Host:
        return self._first_manager([host for host in hosts if host is not self._oracle.primary])

    @contextmanager
    def _short_job(self, host: Host) -> Iterator[Callable[[], object]]:
        """Start a job on the host, and yield a function that makes it exit without Shoal's help. Shoal must notice the exit."""
        site = self._site
        name = f"short{next(self._serial_numbers)}"
        options = (
            "--mode",
            "replicated-job",
            "--restart-condition",
            "none",
            "--constraint",
            f"node.hostname=={host.name}",
        )
        with self._oracle.checking(Guarantee.TASKS_START):
            site.shoal("service", "create", "--detach", "--name", name, *options, site.external_image, *_UNTIL_SIGTERM)
            retry(lambda: require(service_containers(host, name), f"a job does not start on {host.name}"))
        [container] = service_containers(host, name)
        pid = site.call(f"/containers/{container}/json", host)["State"]["Pid"]

        yield lambda: host.run("sh", "-c", f"kill {pid}")

        with self._oracle.checking(Guarantee.RECOVERY):
            retry(lambda: require(not service_containers(host, name), f"{host.name} has missed the exit of a job"))
            retry(lambda: site.shoal("service", "rm", name))

    # -- power

    def dead_host(self, seconds: int, hosts: Sequence[Host]) -> None:
        with self._outages.power_loss(hosts[:1]):
            time.sleep(seconds)

    def dead_hosts(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut the power of two servers, preferring workers."""
        workers_first = sorted(hosts, key=lambda host: host in self._site.managers)
        with self._outages.power_loss(workers_first[:2]):
            time.sleep(seconds)

    def reboot(self, seconds: int, hosts: Sequence[Host]) -> None:
        with self._outages.clean_shutdown(hosts[0]):
            time.sleep(seconds)

    def manager_reboot(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Reboot a manager cleanly. Its daemon starts before its network works."""
        with self._outages.clean_shutdown(self._first_manager(hosts), has_late_network=True):
            time.sleep(seconds)

    # -- outages

    def cut(self, seconds: int, hosts: Sequence[Host]) -> None:
        with self._outages.cut(hosts[0]):
            time.sleep(seconds)

    def cut_with_slow_starts(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut a server off, and let it return before any replacement is ready."""
        self._site.block_starts()
        self.cut(seconds, hosts)

    def link_cut(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut the first server off from the second. Both still reach the others."""
        with self._outages.link_cut(hosts[:2]):
            time.sleep(seconds)

    def split(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut the primary and one other server off from the rest, which include the replica."""
        primary = self._oracle.primary
        companion = next(host for host in hosts if host not in (primary, self._oracle.replica))
        side = [primary, companion]
        with self._outages.partition([side, self._site.others(side)]):
            time.sleep(seconds)
        self._site.lab.heal()

    def manager_outage(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Stop every manager process. The servers then regain the managers' port, and their own manager, one by one."""
        for host in self._site.managers:
            host.freeze("manager")
        for host in hosts:
            host.run("nft", "-f", "-", stdin=_BLOCK_MANAGER_PORT)
        time.sleep(seconds)

        for host in self._one_by_one(hosts):
            host.run("nft", "delete table inet outage")
            host.thaw()

    def network_outage(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut every link of every manager. The servers then return one by one."""
        site = self._site
        sides = [[manager] for manager in site.managers]
        if site.workers:
            sides.append(site.workers)
        with self._outages.partition(sides):
            time.sleep(seconds)

        returned: list[Host] = []
        for host in self._one_by_one(hosts):
            if returned:
                site.lab.heal(host.name, join_names(returned))
            returned.append(host)

    def long_manager_outage(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Outlast `failover_after`. The network stays up if the only manager has the replica, because it would have to fail over."""
        if len(self._site.managers) == 1 and self._depends_on_manager_host():
            self.manager_outage(seconds, hosts)
        else:
            self.network_outage(seconds, hosts)

    def _depends_on_manager_host(self) -> bool:
        """Return whether the volume's primary or its replica is on a manager's server."""
        managers = self._site.managers
        return self._oracle.primary in managers or self._oracle.replica in managers

    def _one_by_one(self, hosts: Sequence[Host]) -> Iterator[Host]:
        """Yield the servers at intervals. Managers come first, because a worker has nothing to reconnect to before."""
        first, *others = sorted(hosts, key=lambda host: host not in self._site.managers)
        yield first
        for host in others:
            time.sleep(RECONNECT_INTERVAL)
            yield host

    # -- deploys

    def cut_during_deploy(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Cut off the server that runs a deploy's migration. The deploy must finish once it returns."""
        host = next(host for host in hosts if host is not self._site.managers[0])  # which the client uses
        self._oracle.expect_deploy(WEB)
        with self._site.migrating(host), self._outages.cut(host):
            time.sleep(seconds)

    def deploy_during_cut(self, seconds: int, _: Sequence[Host]) -> None:
        """Cut off the server that runs the sole writer and a migration. Halfway through, deploy both again."""
        site = self._site
        host = site.homes[SOLE_WRITER]
        self._oracle.expect_deploy(WEB)
        with site.migrating(host) as supersede, self._outages.cut(host):
            time.sleep(seconds / 2)

            self._oracle.expect_deploy(WEB, SOLE_WRITER)
            with self._oracle.checking(Guarantee.DEPLOY_WORKS):
                supersede()
            time.sleep(seconds / 2)

    # -- addresses

    def address_loss(self, seconds: int, hosts: Sequence[Host]) -> None:
        with self._outages.address_loss(hosts[0]):
            time.sleep(seconds)

    def hairpin_nat(self, seconds: int, _: Sequence[Host]) -> None:
        """Let the manager behind NAT reach its own public address."""
        host = self._site.nat_host
        host.run("sh", stdin=hairpin_script(host.address, enabled=True))
        host.run("bash", "-c", f"exec 3<>/dev/tcp/{host.ip}/80", timeout=10)
        time.sleep(seconds)
        host.run("sh", stdin=hairpin_script(host.address, enabled=False))

    # -- space

    def low_disk(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Leave enough space for the application, but less than Shoal wants. A job that only this server can run must start."""
        host = hosts[0]
        host.fill(leave=LOW_DISK_BYTES)
        self._wait_for_disk_pressure(host, expected=True)
        with self._short_job(host) as finish_job:
            time.sleep(seconds)
            finish_job()
        host.unfill()
        self._wait_for_disk_pressure(host, expected=False)

    def _wait_for_disk_pressure(self, host: Host, *, expected: bool) -> None:
        def require_report() -> None:
            has_pressure = self._site.node(host)["Description"].get("DiskPressure", False)
            require(has_pressure == expected, f"{host.name} reports DiskPressure: {has_pressure}")

        retry(require_report)

    def manager_full_disk(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Outlast the lease of the database, which runs on another server."""
        with self._outages.full_disk(self._first_manager_without_database(hosts)):
            time.sleep(seconds)

    def full_run(self, seconds: int, hosts: Sequence[Host]) -> None:
        """Fill /run, in which the daemon keeps its runtime state."""
        host = hosts[0]
        with self._short_job(host) as finish_job:
            host.run("mount", "-o", "remount,size=32m", "/run")
            host.run("sh", "-c", "! cat /dev/zero >/run/ballast")
            finish_job()
            time.sleep(seconds)
            host.run("rm", "/run/ballast")

    # -- the external registry

    def registry_denies(self, seconds: int, _: Sequence[Host]) -> None:
        self._scale_without_registry(self._site.registry.denying(), seconds)

    def registry_forgets(self, seconds: int, _: Sequence[Host]) -> None:
        self._scale_without_registry(self._site.registry.forgetting(), seconds)

    def _scale_without_registry(self, failure: AbstractContextManager[None], seconds: int) -> None:
        """Start a service with a new image on one server. While the registry fails, scale it to all servers."""
        site = self._site
        name = f"api{next(self._serial_numbers)}"
        site.registry.push(f"{name}:1", [busybox_layer(), layer({"name": name.encode()})])

        def require_tasks(count: int) -> None:
            servers = [host.name for host in site.members if service_containers(host, name)]
            require(len(servers) == count, f"{name} should run on {count} servers, but runs on {servers}")

        with self._oracle.checking(Guarantee.TASKS_START):
            options = "--detach", "--name", name, "--replicas-max-per-node", "1"
            site.shoal("service", "create", *options, f"{UPSTREAM}/{name}:1", *_UNTIL_SIGTERM)
            retry(lambda: require_tasks(1))
            with failure:
                deadline = time.monotonic() + seconds
                site.shoal("service", "scale", "--detach", f"{name}={site.size}")
                retry(lambda: require_tasks(site.size))
                _sleep_until(deadline)
        site.shoal("service", "rm", name)


class Kind(NamedTuple):
    apply: Callable[[Disturbances, int, Sequence[Host]], None]
    seconds: Sequence[int]  # the durations to draw from
    min_servers: int = 1


_STALL_SECONDS = 6, 8, 10, 12, 12, 12
_DEAD_SECONDS = 28, 28, 28, 28, 70  # all outlast the deadlines, and the last also `failover_after`
_LEASE_OUTLASTING_SECONDS = range(50, 55)  # a disk counts as hung after 60
KINDS = {
    kind.apply.__name__: kind
    for kind in (
        Kind(Disturbances.daemon_stall, _STALL_SECONDS),
        Kind(Disturbances.manager_stall, _STALL_SECONDS),
        Kind(Disturbances.disk_stall, _STALL_SECONDS),
        Kind(Disturbances.manager_disk_stall, _LEASE_OUTLASTING_SECONDS, min_servers=2),
        Kind(Disturbances.dead_host, _DEAD_SECONDS, min_servers=2),
        Kind(Disturbances.dead_hosts, (28,)),
        Kind(Disturbances.reboot, (1, 10, 28)),
        Kind(Disturbances.manager_reboot, (1, 10, 28), min_servers=2),
        Kind(Disturbances.cut, (6, 8, 15, 28, 40, 60), min_servers=2),
        Kind(Disturbances.cut_with_slow_starts, (8, 12, 24), min_servers=2),
        Kind(Disturbances.link_cut, (12, 28, 70), min_servers=3),
        Kind(Disturbances.split, (12, 70, 70), min_servers=4),
        Kind(Disturbances.cut_during_deploy, (8, 12, 24), min_servers=2),
        Kind(Disturbances.deploy_during_cut, (16, 24), min_servers=2),
        Kind(Disturbances.manager_outage, range(16, 21)),
        Kind(Disturbances.network_outage, range(6, 17), min_servers=2),
        Kind(Disturbances.long_manager_outage, range(62, 71)),
        Kind(Disturbances.address_loss, (1, 2, 3, 3, 8)),
        Kind(Disturbances.hairpin_nat, range(5, 8)),
        Kind(Disturbances.low_disk, range(1, 4)),
        Kind(Disturbances.manager_full_disk, _LEASE_OUTLASTING_SECONDS, min_servers=2),
        Kind(Disturbances.registry_denies, range(1, 4)),
        Kind(Disturbances.registry_forgets, range(1, 4)),
        Kind(Disturbances.full_run, range(5, 8)),
    )
}
