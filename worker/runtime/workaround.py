"""The one place that knows crun's trouble with hybrid cgroups.

crun 1.8 makes no container in a hybrid hierarchy (v1 controllers, v2 mounted at "unified") when any controller is left on
the v2 side. The cure is a mount namespace in which the v2 side's list of controllers is hidden: nobody but that crun
process enters it. crun's other commands do not need it. Hosts with pure v1 or v2 never see it.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import cache, partial
from pathlib import Path

from common.aside import run_in_daemon_thread
from worker.runtime.syscalls import CLONE_NEWNS, MS_BIND, MS_PRIVATE, enter_mount_namespace, mount, unshare

_V2_CONTROLLERS_FILE = Path("/sys/fs/cgroup/unified/cgroup.controllers")
# For this alone: they lose the daemon's working directory. They stay, since the event loop stands still while a thread starts.
_threads = ThreadPoolExecutor(2, "mount-namespaces")


def is_workaround_needed() -> bool:
    """Whether this machine's cgroups are hybrid with a controller on the v2 side."""
    try:
        return bool(_V2_CONTROLLERS_FILE.read_text().strip())
    except OSError:
        return False


@asynccontextmanager
async def hide_v2_controllers() -> AsyncIterator[list[str]]:
    """What begins the command line of a process that sees no such controller. It has to be at work when the block ends."""
    namespace = _threads.submit(_create_namespace)
    try:
        file = await asyncio.shield(asyncio.wrap_future(namespace))
        yield [_nsenter_path(), f"--mount=/proc/{os.getpid()}/fd/{file}"]
    finally:
        namespace.add_done_callback(_close_namespace)  # who is cancelled does not wait for it


def _close_namespace(namespace: Future[int]) -> None:
    """Beside the event loop: the namespace ends with its last file, and whoever closes that waits for all of its mounts."""
    if namespace.exception() is None:
        run_in_daemon_thread(partial(os.close, namespace.result()), "end of a mount namespace")


@cache
def _nsenter_path() -> str:
    """conmon wants a path."""
    return shutil.which("nsenter") or "nsenter"


def _create_namespace() -> int:
    """A mount namespace's file. All other mounts stay what they are: a container's mounts in a shared folder show on the host."""
    unshare(CLONE_NEWNS)
    try:
        mount("", str(_V2_CONTROLLERS_FILE.parent), flags=MS_PRIVATE)
        mount("/dev/null", str(_V2_CONTROLLERS_FILE), flags=MS_BIND)
        return os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        enter_mount_namespace("/proc/self/ns/mnt")  # the main thread's
