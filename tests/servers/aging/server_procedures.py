"""Follows the guides' procedures for servers. The runner decides when to add or remove one, so those two have no weight."""

import time
from datetime import datetime
from functools import partial
from typing import Any

from examples.lab.host import Host
from tests.databases.life.site import require, retry
from tests.harness.wait import until
from tests.servers.aging.procedure import procedure
from tests.servers.aging.site import MAX_SERVERS, CheckFailed, History, Site
from tests.servers.aging.visitor import Visitor

FAILOVER_TIMEOUT = 240  # seconds, on an idle machine
_SYNC_TOLERANCE = 1  # seconds between the snapshot of a volume and the time that its replica records


def _has_several_servers(history: History) -> bool:
    return history.server_count > 1


def _can_fail_over(history: History) -> bool:
    return history.is_database_replicated and history.server_count == MAX_SERVERS


def _has_two_servers(history: History, *, managers: int) -> bool:
    return history.is_database_replicated and history.server_count == 2 and history.manager_count == managers


def _select_server(site: Site, choice: int) -> Host:
    """Return the database's server for 0, and one of the others for higher numbers."""
    primary = site.primary()
    servers = sorted(site.members, key=lambda host: host is not primary)
    return servers[choice % len(servers)]


def _wait_until_ready(site: Site) -> None:
    def require_ready() -> None:
        for node in site.call("/nodes"):
            is_reachable = node.get("ManagerStatus", {}).get("Reachability", "reachable") == "reachable"
            require(node["Status"]["State"] == "ready" and is_reachable, f"a node is not ready: {node['Status']}")

    retry(require_ready)


def _has_down_node(site: Site) -> bool:
    return any(node["Status"]["State"] == "down" for node in retry(partial(site.call, "/nodes")))


def _gallery_volumes(site: Site) -> list[dict[str, Any]]:
    return [volume for volume in site.volumes() if any(name.startswith("gallery_") for name in volume["Services"])]


def _wait_for_replicas(site: Site) -> float:
    """Wait until the volumes list their replicas, and return the time of the database's oldest one."""

    def read_sync_time() -> float:
        for volume in _gallery_volumes(site):
            synced = [copy for copy in volume["Copies"] if copy["Taken"]]
            require(len(synced) >= min(volume["Wanted"], len(site.members) - 1), f"replicas are missing: {volume}")
        return min(datetime.fromisoformat(copy["Taken"]).timestamp() for copy in site.database_volume()["Copies"])

    return retry(read_sync_time)


def _cut_power_of_primary(site: Site, visitor: Visitor) -> Host:
    """Wait for the failover, which may lose the writes since the last sync and must report that."""
    synced_at = _wait_for_replicas(site)
    primary = site.primary()
    primary.kill()
    killed_at = time.time()

    until(lambda: retry(site.primary) is not primary, "the database fails over", timeout=FAILOVER_TIMEOUT, every=2)
    if not retry(site.database_volume)["Losses"]:
        raise CheckFailed("the failover was not reported")
    visitor.allow_loss(synced_at - _SYNC_TOLERANCE, killed_at + _SYNC_TOLERANCE)
    return primary


def _acknowledge_losses(site: Site) -> None:
    if names := [volume["Name"] for volume in retry(site.volumes) if volume.get("Losses")]:
        site.run(f"shoal volume ack {' '.join(names)}")


def _set_members(site: Site, members: list[Host]) -> None:
    site.set_members(members)
    site.history.manager_count = len(retry(site.managers))


def _add_server(site: Site, host: Host) -> None:
    site.guide("cluster", {"203.0.113.4": host.ip}).run_command("shoal cluster add")
    _set_members(site, [*site.members, host])


@procedure(when=lambda history: history.server_count < MAX_SERVERS, weight=0)
def add_server(site: Site, _: Visitor, choice: int) -> None:
    """Add a new server, or one that was removed earlier and still has its data."""
    spare = [host for host in site.servers.hosts if host not in site.members]
    _add_server(site, spare[choice % len(spare)])


@procedure(when=_has_several_servers, weight=0)
def remove_server(site: Site, _: Visitor, choice: int) -> None:
    host = _select_server(site, choice)
    if site.managers() == [host]:  # the only manager cannot leave
        host = next(other for other in site.members if other is not host)

    guide = site.guide("cluster", {"203.0.113.4": host.ip})
    guide.run_command("shoal cluster remove")
    _set_members(site, [other for other in site.members if other is not host])


@procedure("go_to_production", when=_has_several_servers, weight=4)
def move_database(site: Site, _: Visitor, choice: int) -> None:
    others = [host for host in site.members if host is not site.primary()]
    target = others[choice % len(others)]
    site.guide("databases", {"node2": target.name}).run_block("shoal volume move")
    if site.primary() is not target:
        raise CheckFailed(f"the database is not on {target.name}")


@procedure(when=_can_fail_over, weight=5)
def lose_server(site: Site, visitor: Visitor, _: int) -> None:
    site.guide("tutorial").run_block("shoal volume ls --cluster")
    primary = _cut_power_of_primary(site, visitor)
    visitor.read_page()

    site.servers.boot(primary)
    _wait_until_ready(site)
    _acknowledge_losses(site)


@procedure(when=_can_fail_over, weight=5)
def replace_failed_manager(site: Site, visitor: Visitor, _: int) -> None:
    failed = _cut_power_of_primary(site, visitor)
    site.run(f"shoal cluster remove --force {site.servers.address(failed)}")
    site.members = [host for host in site.members if host is not failed]

    site.reinstall(failed)
    _add_server(site, failed)
    _acknowledge_losses(site)


@procedure(when=partial(_has_two_servers, managers=1), weight=10)
def lose_worker(site: Site, visitor: Visitor, _: int) -> None:
    [manager] = site.managers()
    [worker] = [host for host in site.members if host is not manager]
    if site.primary() is worker:
        _cut_power_of_primary(site, visitor)
    else:
        _wait_for_replicas(site)
        worker.kill()
        until(lambda: _has_down_node(site), f"{worker.name} is down", timeout=FAILOVER_TIMEOUT, every=2)
    until(lambda: visitor.try_upload(manager), "the manager serves alone", timeout=FAILOVER_TIMEOUT, every=2)

    site.servers.boot(worker)
    _wait_until_ready(site)
    _acknowledge_losses(site)


@procedure(when=partial(_has_two_servers, managers=2), weight=10)
def take_over(site: Site, visitor: Visitor, choice: int) -> None:
    lost = _select_server(site, choice)
    [survivor] = [host for host in site.members if host is not lost]
    synced_at = _wait_for_replicas(site)
    was_primary = site.primary() is lost
    lost.kill()
    killed_at = time.time()

    guide = site.guide("two-servers", {"203.0.113.1": lost.ip, "203.0.113.2": survivor.ip})
    guide.run_block("shoal cluster take-over", {"take-over": "take-over --yes"})  # answers its question
    until(lambda: visitor.try_upload(survivor), "the survivor serves alone", timeout=FAILOVER_TIMEOUT, every=2)
    if was_primary:
        visitor.allow_loss(synced_at - _SYNC_TOLERANCE, killed_at + _SYNC_TOLERANCE)

    site.servers.boot(lost)
    until(lost.answers, f"{lost.name} is back")
    guide.run_block("swarm leave --force")
    _set_members(site, [survivor, lost])
    _acknowledge_losses(site)


@procedure(weight=4)
def reboot(site: Site, _: Visitor, choice: int) -> None:
    host = _select_server(site, choice)
    site.servers.shut_down(host)
    site.servers.boot(host)
    _wait_until_ready(site)


@procedure(when=lambda history: history.server_count == MAX_SERVERS, weight=3)
def drain_for_maintenance(site: Site, _: Visitor, choice: int) -> None:
    host = _select_server(site, choice)
    guide = site.guide("upgrade", {"node2": host.name})
    guide.run_command("--availability drain")
    until(lambda: guide.try_command("ok-to-stop"), f"{host.name} is safe to stop", timeout=FAILOVER_TIMEOUT, every=5)

    site.servers.shut_down(host)
    site.servers.boot(host)
    _wait_until_ready(site)
    guide.run_block("--availability active")


@procedure(weight=1)
def upgrade_cluster(site: Site, _: Visitor, __: int) -> None:
    site.guide("upgrade").run_block("shoal cluster upgrade")


@procedure(weight=1)
def upgrade_without_ssh(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("upgrade")
    guide.run_block("--dispatcher-heartbeat 60s")
    for host in site.members:
        guide.run_over_ssh("shoald --check", site.servers.address(host))
        _wait_until_ready(site)
    guide.run_block("--dispatcher-heartbeat 5s")


@procedure(when=_has_several_servers, weight=1)
def rebalance(site: Site, _: Visitor, __: int) -> None:
    site.run("shoal node rebalance")
