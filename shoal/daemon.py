"""Provides the entry points of `shoald` (the worker) and of the manager, which runs as its supervised child.

This module handles process supervision, signals and the lock on the root directory. The daemons' logic is in worker/daemon.py and
manager/daemon.py. No other package imports both, and each process imports only the one that it runs.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import os
import resource
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Sequence
from pathlib import Path

import msgspec
import structlog

from common import limits
from common.aio import asyncio311
from common.aio.duties import start_duty_ledger
from common.aio.supervise import run_with_restarts
from common.errors import ShoalError, leaf_exceptions
from common.fs.durable import write_file_atomically
from common.identity import NodeIdentity, NodeIdentityFile
from common.log import configure_logging
from common.masking import mask_nested_credentials
from common.process_arguments import mask_process_command_line
from common.settings import DaemonSettings, decode_settings, encode_settings
from shoal import data_format, memory
from shoal.development import check_can_be_development_node
from shoal.directory_lock import ROOT_MODE, STATE_MODE, lock_directory
from shoal.live_upgrade import check_live_upgrade
from shoal.settings import load_settings
from shoal.supervisor import ManagerProcessSupervisor
from worker.volumes.pool.layout import VolumePoolLayout

log = structlog.get_logger()
_PR_SET_PDEATHSIG = 1
_MAX_IDENTITY_LINE = 1 << 20  # bytes of one encoded identity, including certificates


def main(argv: Sequence[str]) -> int:
    """Run `shoald` until SIGTERM or SIGINT. Print an error and return 1 if it cannot run."""
    try:
        settings, check = load_settings(argv)
        mask_process_command_line()
        check_live_upgrade(settings)
        check_can_be_development_node(settings)
        if check:
            masked = msgspec.json.encode(mask_nested_credentials(msgspec.json.decode(encode_settings(settings))))
            sys.stdout.write(msgspec.json.format(masked, indent=2).decode() + "\n")
            return 0
        if os.geteuid() != 0:
            raise ShoalError("shoald must run as root to create namespaces, mounts and network interfaces")
        os.umask(0o022)  # a stricter umask would hide files from container users
        configure_logging(settings.log_level, "shoald")
        limits.configure_limits(settings.limits)
        _raise_nofile_limit()
        memory.limit_malloc_arenas()
        with lock_directory("root", settings.root, ROOT_MODE), lock_directory("state", settings.state, STATE_MODE):
            _close_forwarding_if_new(settings)
            data_format.check_data_format(settings.root)
            _open_volume_pool(settings)
            file = NodeIdentityFile(settings.root)
            asyncio311.patch_asyncio()
            asyncio.run(_run_until_signal(_run_node(settings, file, file.load())))
    except ShoalError as error:
        sys.stderr.write(f"shoald: {error.message}\n")
        return 1
    except OSError as error:
        sys.stderr.write(f"shoald: {error}\n")
        return 1
    return 0


def _close_forwarding_if_new(settings: DaemonSettings) -> None:
    """Record that a new node does not route for its neighbors, unless the host already forwards."""
    from worker.network.firewall.closed_forwarding import IP_VERSIONS, close_forwarding
    from worker.network.kernel.links import list_forwarded_versions

    if data_format.is_unused(settings.root):
        close_forwarding(settings.root, IP_VERSIONS - list_forwarded_versions())


def _open_volume_pool(settings: DaemonSettings) -> None:
    from worker.volumes.pool.creation import discard_unfinished_pool
    from worker.volumes.pool.mounting import mount_volume_pool

    layout = VolumePoolLayout(settings.root)
    discard_unfinished_pool(layout)
    mount_volume_pool(layout)


def _raise_nofile_limit() -> None:
    """Raise the daemon's open file limit to the hard limit, since every container and connection needs file descriptors."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def manager_main(argv: Sequence[str]) -> int:
    """Run the manager child: `python -m shoal manager SETTINGS-FILE PARENT`. It exits when its parent does, for any reason."""
    from common.identity.manager_start import decode as decode_start
    from manager.daemon import run_manager

    _enable_gc()
    memory.limit_malloc_arenas()
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != int(argv[1]):  # the parent exited before the death signal was set
        return 0
    settings = decode_settings(Path(argv[0]).read_bytes())
    configure_logging(settings.log_level, "manager")
    limits.configure_limits(settings.limits)
    # leave later lines for _read_identity_updates
    with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as unbuffered:
        line = unbuffered.readline()
    if not line:
        return 0
    try:
        asyncio311.patch_asyncio()
        asyncio.run(_run_until_signal(run_manager(settings, decode_start(line), _read_identity_updates)))
    except ShoalError as error:
        sys.stderr.write(f"shoal-manager: {error.message}\n")
        return 1
    return 0


def _enable_gc() -> None:
    """Enable garbage collection, excluding the objects that imports created, which live forever."""
    gc.freeze()
    gc.enable()


async def _run_node(settings: DaemonSettings, file: NodeIdentityFile, identity: NodeIdentity) -> None:
    from worker.daemon import run_worker
    from worker.membership.membership import NodeMembership
    from worker.volumes.pool.quota import has_project_quota, keep_quota_current
    from worker.volumes.pool.resizing import keep_pool_file_sized

    _enable_gc()
    write_file_atomically(settings.state / "settings.json", encode_settings(settings), durable=False)
    supervisor = ManagerProcessSupervisor(settings)
    membership = NodeMembership(settings, file, identity, supervisor)
    await membership.start()
    async with asyncio.TaskGroup() as group:
        group.create_task(supervisor.run(), name="manager")
        group.create_task(membership.run(), name="membership")
        group.create_task(run_with_restarts("address watcher", membership.watch_address), name="address watcher")
        if (pool := VolumePoolLayout(settings.root)).image.exists():
            group.create_task(run_with_restarts("volume pool", lambda: keep_pool_file_sized(pool)), name="volume pool")
            if has_project_quota(pool):
                group.create_task(run_with_restarts("pool quota", lambda: keep_quota_current(pool)), name="pool quota")
        await run_worker(settings, membership)


async def _read_identity_updates() -> AsyncIterator[NodeIdentity]:
    """Yield the updated identities that the parent sends on stdin."""
    from common.identity.manager_start import decode as decode_start

    reader = asyncio.StreamReader(limit=_MAX_IDENTITY_LINE)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        yield decode_start(line).identity


async def _run_until_signal(work: Awaitable[None]) -> None:
    """Run `work`. SIGTERM and SIGINT cancel it, which is a clean shutdown."""
    start_duty_ledger()
    task = asyncio.ensure_future(work)
    stopping = False

    def stop() -> None:
        nonlocal stopping
        stopping = True
        task.cancel()

    loop = asyncio.get_running_loop()
    for signum in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signum, stop)
    trimmer = asyncio.create_task(memory.trim_heap_periodically())
    try:
        await task
    except asyncio.CancelledError:
        if not stopping:
            raise
    except BaseExceptionGroup as group:
        _raise_user_error(group)
    finally:
        trimmer.cancel()
        # asyncio closes its wakeup socket before it removes the handlers, so a late signal would log a traceback. The manager
        # of a killed daemon can get one SIGTERM for each of the daemon's threads.
        signal.set_wakeup_fd(-1)


def _raise_user_error(group: BaseExceptionGroup[BaseException]) -> None:
    """Raise the first ShoalError in `group`, which has a user-facing message, or otherwise the group itself."""
    for error in leaf_exceptions(group):
        if isinstance(error, ShoalError):
            raise error
    raise group
