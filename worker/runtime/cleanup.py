"""Removes a container from the host: its processes, monitor, OCI runtime state, cgroup and runtime files.

Cleanup works from any state that a crash can leave, including a crash during cleanup.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from pathlib import Path
from signal import SIGKILL

import structlog

from common.errors import ShoalError
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.runtime.oci import OciRuntime
from worker.runtime.process import wait_for_exit

log = structlog.get_logger()
_MAX_KILL_ATTEMPTS = 500  # maximum kill-and-check rounds, 10 ms apart
_KILL_POLL_INTERVAL = 0.01


async def clean_up_container(oci: OciRuntime, layout: OciBundleLayout, cgroup: Cgroup) -> None:
    """Remove a container in any state. Raises ShoalError if its processes cannot be killed."""
    cgroup.kill_if_frozen()
    if layout.pid() is None:
        await abort_container_creation(layout)
    try:
        await oci.delete(layout.id)
    except ShoalError as error:  # corrupt state, or a previous daemon's delete is still running
        log.info("OCI runtime failed to delete container, removing it directly", id=layout.id, error=error.message)
    await _destroy_cgroup(layout, cgroup)
    await _wait_for_monitors(layout)
    oci.remove_state_dir(layout.id)
    layout.clear()
    shutil.rmtree(layout.execs_dir, ignore_errors=True)


async def abort_container_creation(layout: OciBundleLayout) -> None:
    """Kill the processes that are still creating the container: its monitor, the OCI runtime and its children."""
    for _ in range(_MAX_KILL_ATTEMPTS):
        creators = _find_creator_pids(layout.directory)
        if not creators:
            return
        for pid in creators:
            signal_process(pid, SIGKILL)
        await asyncio.sleep(_KILL_POLL_INTERVAL)


def _find_creator_pids(bundle: Path) -> list[int]:
    """Return the pids of the processes started with `--bundle` and this directory."""
    needle = b"--bundle\0" + os.fsencode(bundle) + b"\0"
    pids = []
    for entry in os.scandir("/proc"):
        if entry.name.isdigit():
            with contextlib.suppress(OSError):  # the process has exited
                if needle in Path(entry.path, "cmdline").read_bytes():
                    pids.append(int(entry.name))
    return pids


async def _destroy_cgroup(layout: OciBundleLayout, cgroup: Cgroup) -> None:
    for _ in range(_MAX_KILL_ATTEMPTS):
        for pid in cgroup.pids():
            signal_process(pid, SIGKILL)
        if cgroup.try_remove():
            return
        await asyncio.sleep(_KILL_POLL_INTERVAL)
    raise ShoalError(f"failed to kill the processes of container {layout.id}", ("container", layout.id))


async def _wait_for_monitors(layout: OciBundleLayout) -> None:
    """Wait for the monitors of the container and its execs. Each monitor exits after the process that it watches."""
    for bundle in (layout, *(OciBundleLayout(layout.id, directory) for directory in layout.execs_dir.glob("*"))):
        if monitor := bundle.monitor_pid():
            await wait_for_exit(monitor)


def signal_process(pid: int, signal: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal)
