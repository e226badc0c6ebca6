"""Works around crun's failure on hybrid cgroup hierarchies.

crun 1.8 cannot create containers in a hybrid hierarchy (v1 controllers, with v2 mounted at "unified") if any controller remains
on v2. `crun create` therefore runs in its own mount namespace, in which the v2 controller list is hidden. Other crun commands and
pure v1 or v2 hosts are unaffected.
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

from common.aio.daemon_thread import run_in_daemon_thread
from worker.runtime.syscalls import CLONE_NEWNS, MS_BIND, MS_PRIVATE, enter_mount_namespace, mount, unshare

_V2_CONTROLLERS_FILE = Path("/sys/fs/cgroup/unified/cgroup.controllers")
# A dedicated pool, because its threads lose the daemon's working directory. Reusing them avoids thread starts, which block the event loop.
_threads = ThreadPoolExecutor(2, "mount-namespaces")


def needs_hybrid_cgroup_workaround() -> bool:
    try:
        return bool(_V2_CONTROLLERS_FILE.read_text().strip())
    except OSError:
        return False


@asynccontextmanager
async def hide_cgroup_v2_controllers() -> AsyncIterator[list[str]]:
    """Yield a command prefix that hides the v2 controllers. The command must have started before the block exits."""
    namespace = _threads.submit(_create_namespace)
    try:
        fd = await asyncio.shield(asyncio.wrap_future(namespace))
        yield [_nsenter_path(), f"--mount=/proc/{os.getpid()}/fd/{fd}"]
    finally:
        namespace.add_done_callback(_close_namespace)  # a canceled caller does not wait for the thread


def _close_namespace(namespace: Future[int]) -> None:
    """Close the namespace off the event loop: closing its last descriptor blocks until all its mounts are torn down."""
    if namespace.exception() is None:
        run_in_daemon_thread(partial(os.close, namespace.result()), "close mount namespace")


@cache
def _nsenter_path() -> str:
    """Return the full path of nsenter, which conmon requires."""
    return shutil.which("nsenter") or "nsenter"


def _create_namespace() -> int:
    """Create the mount namespace and return its descriptor.

    Other mounts keep their propagation, so a container's mounts in a shared directory still appear on the host.
    """
    unshare(CLONE_NEWNS)
    try:
        mount("", str(_V2_CONTROLLERS_FILE.parent), flags=MS_PRIVATE)
        mount("/dev/null", str(_V2_CONTROLLERS_FILE), flags=MS_BIND)
        return os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        enter_mount_namespace("/proc/self/ns/mnt")  # return to the main thread's namespace
