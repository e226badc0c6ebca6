"""Removes what deliberately outlives the daemon: containers, helper processes, network devices, nftables tables and mounts.

The host is then as after a reboot, so a later installation continues with the data. Every step is safe to repeat.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from common.errors import ShoalError
from common.settings import DaemonSettings
from shoal.directory_lock import ROOT_MODE, lock_directory
from shoal.install.steps import SetupStep
from shoal.processes import list_container_pids, list_helper_pids
from worker.images.overlay import read_mount_table
from worker.network.firewall.declared_forwarding import list_declared_versions
from worker.network.firewall.host_forwarding import list_closed_versions, read_claimed_versions
from worker.network.firewall.port_listeners import ListenerKeeper
from worker.network.kernel import links, nft, rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.wireguard.userspace import remove_wireguard_go_device
from worker.volumes.pool.devices import run_tool, unmount_pool
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.mounting import mount_volume_pool

_STOP_TIMEOUT = 30.0  # seconds after each signal
_POLL_INTERVAL = 0.1  # seconds


def plan_teardown(settings: DaemonSettings, *, delete_data: bool) -> Iterator[SetupStep]:
    """Yield the steps. They fail if the daemon is running."""
    if not settings.root.exists():
        return

    def run_locked(action: Callable[[DaemonSettings], None]) -> None:
        with lock_directory("root", settings.root, ROOT_MODE):
            action(settings)

    yield SetupStep("stop all containers and helper processes", partial(run_locked, _stop_processes))
    yield SetupStep("remove Shoal's network devices and nftables tables", partial(run_locked, _remove_networks))
    yield SetupStep(f"unmount containers and volumes, and remove {settings.state}", partial(run_locked, _remove_mounts))
    if delete_data:
        description = f"delete {settings.root}, with all volumes, images, local backups and cluster state"
        yield SetupStep(description, partial(run_locked, _delete_data))


def _stop_processes(settings: DaemonSettings) -> None:
    _terminate(partial(list_container_pids, settings.state))
    _terminate(partial(list_helper_pids, settings.state))
    for listener in ListenerKeeper(settings.state / "network" / "port-listeners.pid").take_over():
        listener.close()


def _terminate(list_pids: Callable[[], list[int]]) -> None:
    for number in (signal.SIGTERM, signal.SIGKILL):
        for pid in list_pids():
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        deadline = time.monotonic() + _STOP_TIMEOUT
        while list_pids() and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL)
    if remaining := list_pids():
        raise ShoalError(f"process {remaining[0]} does not exit: reboot the host, and run the command again")


def _remove_networks(settings: DaemonSettings) -> None:
    with NetlinkSocket() as sock:
        devices = [link.name for link in rtnl.list_links(sock) if link.alias.startswith(f"{settings.nft_table}: ")]
    for name in devices:
        links.remove_interface(name)
    remove_wireguard_go_device(settings.wireguard_interface)

    _turn_forwarding_off(settings)

    name = settings.nft_table
    nat_tables = [name, f"{name}_svc"]
    standby_tables = [table + nft.STANDBY_TABLE_SUFFIX for table in nat_tables]
    for table in (*nat_tables, *standby_tables, f"{name}_wg"):
        nft.apply_nft_script(nft.delete_table_script(table))
    with suppress(nft.NftError):  # the kernel may lack this family
        nft.apply_nft_script(nft.delete_table_script(name, "bridge"))


def _turn_forwarding_off(settings: DaemonSettings) -> None:
    """Undo what the daemon turned on, before its filter for the uplinks is deleted. Forwarding stays on if others may rely on it."""
    claimed = read_claimed_versions(settings) & list_closed_versions(settings) & links.list_forwarded_versions()
    for version in sorted(claimed - list_declared_versions()):
        name = links.IP_FORWARDING_SYSCTLS[version]
        if _has_other_forwarding_user(settings):
            sys.stderr.write(
                f"WARNING: IPv{version} forwarding stays on, because another program may need it, so this host may route for "
                f"its neighbors: reboot, or run `sysctl {name.replace('/', '.')}=0`\n"
            )
        else:
            links.set_sysctl(name, "0")


def _has_other_forwarding_user(settings: DaemonSettings) -> bool:
    """Return whether the host has another program's bridge or NAT rules, as with Docker, libvirt or a hotspot."""
    with NetlinkSocket() as sock:
        if any(link.kind == "bridge" for link in rtnl.list_links(sock)):
            return True
    tables = nft.apply_nft_script("list chains").split("table ")[1:]
    foreign = [table for table in tables if not table.startswith(f"inet {settings.nft_table}")]
    return any("type nat hook postrouting" in table for table in foreign)


def _remove_mounts(settings: DaemonSettings) -> None:
    """Leave the administrator's mounts: those in fstab, on the root directory, or on one of its direct subdirectories."""
    root = settings.root.resolve()
    state = settings.state.resolve()
    in_fstab = run_tool(
        "findmnt", "--fstab", "--noheadings", "--list", "--output", "TARGET", ok_codes=(0, 1)
    ).splitlines()
    for point in reversed(_list_mount_points()):
        is_own = (state in point.parents or root in point.parent.parents) and str(point) not in in_fstab
        if is_own and point in _list_mount_points():  # an earlier unmount may have propagated
            run_tool("umount", "--lazy", point)

    pool = VolumePoolLayout(root)
    if pool.has_pool() and pool.mount_point.is_mount():
        unmount_pool(pool.mount_point)
    if state.exists() and not root.is_relative_to(state):
        _delete_directory(state)


def _list_mount_points() -> list[Path]:
    return [Path(mount.point) for mount in read_mount_table()]


def _delete_data(settings: DaemonSettings) -> None:
    pool = VolumePoolLayout(settings.root.resolve())
    if pool.uuid_file.exists():
        mount_volume_pool(pool)
        _delete_directory(pool.mount_point)
        unmount_pool(pool.mount_point)
    _delete_directory(pool.root)


def _delete_directory(directory: Path) -> None:
    """Delete a directory, or empty it if it is a mount point. Raises ShoalError if another file system is mounted inside."""
    mount_points = _list_mount_points()
    if nested := next((point for point in mount_points if directory in point.parents), None):
        raise ShoalError(f"{nested} was not mounted by Shoal: unmount it, and run the command again")
    run_tool("find", directory, "-mindepth", "1", "-delete")
    if directory not in mount_points:
        directory.rmdir()
