"""Makes servers fail for as long as a `with` block lasts, and tells the oracle what that allows Shoal to do.

The random disturbances (faults.py) and the scenarios of the manual's failure table (tests/databases/predictions) share these.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from examples.lab.host import Host, ProcessScope
from examples.lab.layout import OUTSIDE, PRIVATE_GATEWAY
from tests.databases.life.disturbances.oracle import Oracle
from tests.databases.life.disturbances.site import DisturbedSite
from tests.harness.stop_exceptions import (
    DEAD_HOST_GRACE_PERIOD,
    FAILOVER_AFTER,
    FENCE_AFTER,
    FREEZE_AFTER,
    NODE_WAIT,
    StopException,
)

LATE_NETWORK_DELAY = 10  # seconds between a daemon's start and that of its network


def join_names(hosts: Sequence[Host]) -> str:
    return ",".join(host.name for host in hosts)


class Outages:
    def __init__(self, site: DisturbedSite, oracle: Oracle) -> None:
        self._site = site
        self._oracle = oracle

    # -- power

    @contextmanager
    def power_loss(self, hosts: Sequence[Host]) -> Iterator[None]:
        site = self._site
        survivors = site.others(hosts)
        self._oracle.expect_power_off(hosts)
        self._grant_freeze_if_isolated([survivors])
        self._grant_fencing_without_quorum([survivors])
        self._grant_failover(survivors)

        site.lab.each(Host.kill, hosts)
        with self._oracle.checking_deadlines(survivors):
            yield
        site.lab.each(Host.start, hosts)

    @contextmanager
    def clean_shutdown(self, host: Host, *, has_late_network: bool = False) -> Iterator[None]:
        """Shut the server down as systemd does. Nothing may be frozen or lost, even if it is the only manager."""
        site = self._site
        self._oracle.expect_clean_shutdown(host)

        host.shut_down()
        with self._oracle.checking_deadlines(site.others([host])):
            yield

        if has_late_network:
            self._grant_replacements([host], site.others([host]))
            site.lab.cut(host.name)
            host.start()
            time.sleep(LATE_NETWORK_DELAY)
            site.lab.heal()
        else:
            host.start()

    # -- network

    @contextmanager
    def cut(self, host: Host) -> Iterator[None]:
        """Cut the links between the server and the others. Visitors still reach all of them."""
        with self.partition([[host], self._site.others([host])]):
            yield
        self._site.lab.heal()

    @contextmanager
    def partition(self, sides: Sequence[Sequence[Host]]) -> Iterator[None]:
        """Cut the links between the sides. The caller heals them."""
        site = self._site
        main_side = max(sides, key=site.is_quorum)
        self._grant_freeze_if_isolated(sides)
        self._grant_replacements(main_side, site.others(main_side))
        self._grant_fencing_without_quorum(sides)
        self._grant_failover(main_side)

        for side in sides[:-1]:
            site.lab.cut(join_names(side))
        with self._oracle.checking_deadlines(main_side):
            yield

    @contextmanager
    def link_cut(self, ends: Sequence[Host]) -> Iterator[None]:
        """Cut only the link between two servers. A server is silent only if it then reaches no manager."""
        site = self._site
        primary = self._oracle.primary
        if primary in ends:
            self._grant_freeze_if_isolated([[primary, *site.others(ends)]])
        if len(site.managers) == 1 and site.managers[0] in ends:
            silent = [host for host in ends if host not in site.managers]
            self._grant_replacements(site.others(silent), silent)
            self._oracle.grant(StopException.FENCING, silent, after=FENCE_AFTER)
            self._grant_failover(site.others(silent))

        site.lab.cut(ends[0].name, ends[1].name)
        yield
        site.lab.heal()

    @contextmanager
    def address_loss(self, host: Host) -> Iterator[None]:
        """Remove the server's address, as a late DHCP renewal does. It keeps a default route, so its connections hang."""
        site = self._site
        address = host.private_ip if host is site.nat_host else host.ip
        gateway = PRIVATE_GATEWAY if host is site.nat_host else OUTSIDE
        others = site.others([host])

        started_at = time.monotonic()
        host.run("ip", "-batch", "-", stdin=f"addr del {address}/24 dev eth0\nroute replace default dev eth0\n")
        yield
        host.run("ip", "-batch", "-", stdin=f"addr add {address}/24 dev eth0\nroute replace default via {gateway}\n")
        elapsed = time.monotonic() - started_at

        if elapsed >= FREEZE_AFTER:
            self._grant_freeze_if_isolated([[host], others])
        if elapsed < DEAD_HOST_GRACE_PERIOD:
            return
        if site.managers != [host]:
            self._grant_replacements(others, [host])
        elif host is site.nat_host:  # its advertised address was never on an interface
            self._grant_replacements([host], others)

    # -- processes and disks

    @contextmanager
    def process_stall(self, host: Host, process: ProcessScope = "shoald") -> Iterator[None]:
        host.freeze(process)
        yield
        host.thaw()

    @contextmanager
    def disk_stall(self, host: Host) -> Iterator[None]:
        """Block all writes to the server's disk, as a provider's snapshot does."""
        lab = self._site.lab
        disk = str(lab.folder.disk(host.name))
        try:
            lab.rack.run("fsfreeze", "--freeze", disk)
            yield
        finally:  # processes that wait for a frozen disk cannot be killed
            lab.rack.run("fsfreeze", "--unfreeze", disk)

    @contextmanager
    def full_disk(self, host: Host) -> Iterator[None]:
        host.fill()
        host.run("sh", "-c", "! cat /dev/zero >/tmp/ballast")  # `fill` leaves a few blocks
        yield
        host.run("rm", "/tmp/ballast")
        host.unfill()

    @contextmanager
    def read_only_disk(self, host: Host) -> Iterator[None]:
        """Make ext4 react to an error as `errors=remount-ro` does. The disk stays read-only."""
        lab = self._site.lab
        for option in ("errors=remount-ro", "abort"):
            lab.rack.run("mount", "-o", f"remount,{option}", str(lab.folder.disk(host.name)))
        yield

    # -- exceptions

    def _grant_freeze_if_isolated(self, sides: Sequence[Sequence[Host]]) -> None:
        """Allow a freeze if another server could take the volume over, and the primary reaches neither its replica nor a quorum."""
        site = self._site
        primary = self._oracle.primary
        if site.managers == [primary]:
            return

        for side in sides:
            if primary in side and self._oracle.replica not in side and not site.is_quorum(side):
                self._oracle.grant(StopException.FREEZE, [primary])

    def _grant_fencing_without_quorum(self, sides: Sequence[Sequence[Host]]) -> None:
        """Allow fencing on the sides of three managers that have no quorum. The sole writer's lease ends there."""
        for side in sides:
            if len(self._site.managers) > 1 and not self._site.is_quorum(side):
                self._oracle.grant(StopException.FENCING, side, after=FENCE_AFTER)

    def _grant_replacements(self, main_side: Sequence[Host], silent: Sequence[Host]) -> None:
        if self._site.is_quorum(main_side) and not self._site.are_starts_blocked:
            after = max(DEAD_HOST_GRACE_PERIOD, self._cut_off_wait(main_side))
            self._oracle.grant(StopException.DEAD_HOST, silent, after=after)

    def _grant_failover(self, main_side: Sequence[Host]) -> None:
        primary = self._oracle.primary
        if self._site.is_quorum(main_side) and primary not in main_side:
            after = max(FAILOVER_AFTER, self._cut_off_wait(main_side))
            self._oracle.grant(StopException.FAILOVER, [primary], after=after)

    def _cut_off_wait(self, quorum: Sequence[Host]) -> float:
        """Return how long these servers must assume that they are the ones cut off, as an only manager that loses several workers must."""
        has_lost_several_workers = len(quorum) == 1 and self._site.size > 2
        return NODE_WAIT if has_lost_several_workers else 0
