"""Applies the events of a server's life. Each starts on a healthy cluster, and ends with all members running."""

import itertools
import re
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from common.protocol.checkup import CHECKUP_PATH
from examples.lab.cluster import PORT
from examples.lab.host import Host
from tests.databases.life.invariants import InvariantChecker
from tests.databases.life.site import Site, log, require, retry
from tests.databases.row_cluster import TARGET, VOLUME

RENEWAL_AGE = 65 * 86400  # seconds after which a node certificate is due for renewal, but still valid


class ServerEvents:
    def __init__(self, site: Site, checker: InvariantChecker) -> None:
        self._site = site
        self._checker = checker
        self._snapshot_releases: dict[Host, int] = {}
        self._new_addresses = itertools.cycle(range(120, 250))

    def deploy(self, _: Host) -> None:
        self._site.deploy()

    def update_database(self, _: Host) -> None:
        self._site.publish_database_image()
        self._site.deploy()

    def back_up(self, _: Host) -> None:
        rows = self._checker.expected_rows()
        self._site.shoal("volume", "backup", "--quiet", VOLUME, "--to", TARGET)
        self._checker.record_backup(rows)

    def snapshot(self, host: Host) -> None:
        host.snapshot_disk()
        self._snapshot_releases[host] = self._site.release

    def take_missing_snapshots(self) -> bool:
        """Snapshot the members that have no snapshot to restore, and return whether there were any."""
        hosts = [host for host in self._site.members if host not in self._snapshot_releases]
        for host in hosts:
            self.snapshot(host)
        return bool(hosts)

    # -- reboots

    def reboot(self, host: Host) -> None:
        host.shut_down()
        self._checker.check_handover(host)
        self._site.boot(host)

    def slow_reboot(self, host: Host) -> None:
        host.shut_down()
        self._continue_without(host)
        self._site.boot(host)

    def reboot_all(self, _: Host) -> None:
        self._site.lab.each(Host.shut_down, self._site.members)
        self._site.lab.each(self._site.boot, self._site.members)

    def reset(self, host: Host) -> None:
        host.kill()
        self._site.boot(host)

    def reset_all(self, _: Host) -> None:
        self._site.lab.each(Host.kill, self._site.members)
        self._site.lab.each(self._site.boot, self._site.members)

    def power_failure(self, host: Host) -> None:
        host.kill()
        self._continue_without(host)
        self._site.boot(host)

    def _continue_without(self, host: Host) -> None:
        """Wait until the other servers have taken over, unless the host is the only manager."""
        if self._site.has_quorum:
            self._checker.check_outage_is_reported(host)
            self._checker.check_service_resumes()

    def registry_outage(self, host: Host) -> None:
        """Cut a server's power while the external registry is down."""
        self._site.registry.stop()
        self.power_failure(host)
        self._checker.check_service_resumes()
        self._site.registry.start()

    def new_address(self, host: Host) -> None:
        host.shut_down()
        host.change_address(next(self._new_addresses))
        self._site.boot(host)

    def long_absence(self, host: Host) -> None:
        """Keep a server off for 130 days, in which the others renew their certificates twice."""
        host.shut_down()
        self._continue_without(host)
        for _ in range(2):
            self._site.advance_clocks(RENEWAL_AGE)
            if self._site.has_quorum:
                # Any membership update makes the nodes check the date, which they otherwise do once a minute.
                retry(partial(self._site.shoal, "network", "rotate-keys"))
                retry(self._require_renewals)
        self._site.boot(host)

    def _require_renewals(self) -> None:
        for host in self._site.running:
            expiry = self._site.certificate(host).not_after
            require(expiry > self._site.now() + RENEWAL_AGE, f"{host.name} keeps its old certificate")

    # -- network

    def outage(self, _: Host, seconds: int) -> None:
        """Cut the links between all servers."""
        self._cut("all", seconds)

    def partition(self, host: Host, seconds: int) -> None:
        self._cut(host.name, seconds)

    def _cut(self, group: str, seconds: int) -> None:
        self._site.lab.cut(group, "all")
        time.sleep(seconds)
        self._site.lab.heal()

    # -- disks

    def full_disk(self, host: Host) -> None:
        host.fill()
        self._checker.check_outage_is_reported(host)
        host.unfill()

    def restore(self, host: Host) -> None:
        """Restore the provider's snapshot, and boot before a failover."""
        self._restore_disk(host)
        self._boot_restored(host)

    def slow_restore(self, host: Host) -> None:
        self._restore_disk(host)
        self._continue_without(host)
        self._boot_restored(host)

    def _boot_restored(self, host: Host) -> None:
        """Boot the host. If it can neither find a manager nor be contacted by one, run the command that `doctor` names."""
        site = self._site
        others = [manager for manager in site.managers if manager is not host]
        known_addresses = site.identity(host).managers
        knows_manager = any(f"{manager.ip}:{PORT}" in known_addresses for manager in others)
        has_expired = site.certificate(host).not_after < site.now()
        site.boot(host)
        if others and has_expired and not knows_manager:
            command = retry(partial(self._read_reconnect_command, others[0]))
            log(f"  as doctor advises: shoal {command}")
            site.shoal(*command.split(), host=host)

    def _read_reconnect_command(self, manager: Host) -> str:
        report = self._site.call(CHECKUP_PATH, manager, method="POST", body={})
        commands = re.findall(r"`shoal (swarm join \S+)`", str(report))
        require(commands, f"doctor names no command to reconnect: {report}")
        return commands[0]

    def _restore_disk(self, host: Host) -> None:
        self._abandon_disk(host)
        host.restore_disk()
        if self._site.managers == [host]:  # no other server has the later deploys
            self._site.release = self._snapshot_releases[host]

    def _abandon_disk(self, host: Host) -> None:
        was_primary = host is retry(self._site.primary)
        host.kill()
        self._checker.record_destroyed_disk(was_primary=was_primary)

    # -- replacements

    def replace(self, host: Host) -> None:
        """Add a new server, then retire this one as soon as Shoal finds no data that only it has."""
        site = self._site

        def require_drained() -> None:
            require(not site.call("/containers/json", host), f"{host.name} still runs containers")
            warnings = site.call(f"/shoal/v1/cluster/node-data/{site.node_ids[host]}", images="1")["Warnings"]
            require(not warnings, f"{host.name} cannot be removed: {warnings}")

        self._add_successor(host, as_manager=host in site.managers)
        retry(partial(site.shoal, "node", "update", "--availability", "drain", host.name))
        retry(require_drained)
        self._demote(host)
        retry(partial(site.shoal, "swarm", "leave", host=host))
        retry(lambda: require(site.node(host)["Status"]["State"] == "down", f"{host.name} has left, but is not down"))
        self._remove(host)

    def replace_lost(self, host: Host) -> None:
        was_manager = host in self._site.managers
        self._abandon_disk(host)
        self._checker.check_outage_is_reported(host)
        self._demote(host)
        self._remove(host, "--force", "--yes")
        self._add_successor(host, as_manager=was_manager)

    def _add_successor(self, host: Host, *, as_manager: bool) -> None:
        site = self._site
        successor = next(spare for spare in site.lab.hosts if spare is not host and spare not in site.members)
        site.boot(successor)
        site.join(successor, as_manager=as_manager)

    def _demote(self, host: Host) -> None:
        site = self._site
        if host in site.managers:
            site.managers.remove(host)
            retry(partial(site.shoal, "node", "demote", host.name))
            retry(lambda: require(not site.node(host).get("ManagerStatus"), f"{host.name} stays in the quorum"))

    def _remove(self, host: Host, *flags: str) -> None:
        site = self._site
        retry(partial(site.shoal, "node", "rm", *flags, site.node_ids.pop(host)))
        host.erase_disk()
        del self._snapshot_releases[host]
        if len(site.managers) == 1:  # its snapshot does not know the new worker, which would have to join again
            self._snapshot_releases.clear()


class Event(NamedTuple):
    apply: Callable[..., None]  # a method of ServerEvents
    weight: int
    is_planned: bool = False
    is_outage: bool = False  # it takes a duration, and no process crashes
    affects_backups: bool = False  # a restore is tested only after these, because restic is expensive
    spares_sole_manager: bool = False  # otherwise the event would need a command over SSH


EVENTS = {
    event.apply.__name__: event
    for event in (
        Event(ServerEvents.deploy, 3, is_planned=True),
        Event(ServerEvents.update_database, 2, is_planned=True),
        Event(ServerEvents.back_up, 3, is_planned=True, affects_backups=True),
        Event(ServerEvents.snapshot, 2, is_planned=True),
        Event(ServerEvents.reboot, 4, is_planned=True),
        Event(ServerEvents.slow_reboot, 2, is_planned=True),
        Event(ServerEvents.reboot_all, 1, is_planned=True),
        Event(ServerEvents.new_address, 2, is_planned=True),
        Event(ServerEvents.long_absence, 1, is_planned=True, affects_backups=True),
        Event(ServerEvents.replace, 2, is_planned=True, affects_backups=True),
        Event(ServerEvents.outage, 3, is_outage=True),
        Event(ServerEvents.partition, 2, is_outage=True),
        Event(ServerEvents.reset, 3),
        Event(ServerEvents.reset_all, 1),
        Event(ServerEvents.power_failure, 1),
        Event(ServerEvents.registry_outage, 2),
        Event(ServerEvents.full_disk, 2),
        Event(ServerEvents.restore, 3, affects_backups=True),
        Event(ServerEvents.slow_restore, 1, affects_backups=True),
        Event(ServerEvents.replace_lost, 1, affects_backups=True, spares_sole_manager=True),
    )
}
