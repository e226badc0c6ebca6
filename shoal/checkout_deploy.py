"""Runs the client's deploy code on a followed repository's checkout, as a child of the daemon (worker/api/gitops/commit_deploy.py).

The repository is untrusted, and can name files by path or symlink. The process therefore has no privileges and no network, and its
root directory holds only the checkout with its scan cache, an API socket, and the code that it imports on demand.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import resource
import signal
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from common.limits import MAX_COMPOSE_READER_MEMORY
from common.protocol.checkout_job import SANDBOX_USER_ID, CheckoutJob
from worker.runtime import syscalls
from worker.runtime.child_job import accept_job
from worker.runtime.syscalls import MS_BIND, MS_NODEV, MS_NOSUID, MS_PRIVATE, MS_RDONLY, MS_REC, MS_REMOUNT

_CHECKOUT = "/shoal-checkout"
_SOCKET = "/shoal.sock"
_HOME = "/shoal-home"
_CACHE = f"{_HOME}/.cache"
_ROOT_OPTIONS = "mode=755,size=64m"
_OBJECTS_BEFORE_GC = 100_000  # as for the client, before most of its imports
_CLONE_NEWNET = 0x40000000
_SYSTEM_LIBRARIES = ("/lib", "/lib64", "/usr/lib", "/usr/lib64")


def _find_code_directories() -> Iterator[str]:
    yield from _SYSTEM_LIBRARIES
    yield os.path.join(sys.base_prefix, "lib")
    yield sysconfig.get_path("stdlib")
    yield from (path for path in sys.path if path.endswith("-packages"))
    for package in ("cli", "common"):
        yield from sys.modules[package].__path__


def _bind_read_only(source: str, target: str) -> None:
    if os.path.isdir(source):
        os.makedirs(target)
    else:
        Path(target).touch()
    syscalls.mount(source, target, flags=MS_BIND)
    kept = os.statvfs(source).f_flag & os.ST_NOEXEC  # a user namespace cannot clear it
    syscalls.mount("", target, flags=MS_REMOUNT | MS_BIND | MS_RDONLY | MS_NOSUID | MS_NODEV | kept)


def _enter_sandbox(job: CheckoutJob) -> None:
    root = job["sandbox"]
    os.mkdir(root)
    syscalls.unshare(syscalls.CLONE_NEWNS | _CLONE_NEWNET)
    syscalls.mount("", "/", flags=MS_REC | MS_PRIVATE)
    syscalls.mount("tmpfs", root, "tmpfs", MS_NOSUID | MS_NODEV, _ROOT_OPTIONS)

    for directory in sorted(filter(os.path.isdir, _find_code_directories())):
        if not os.path.lexists(root + directory):
            _bind_read_only(directory, root + directory)
    _bind_read_only(job["checkout"], root + _CHECKOUT)
    _bind_read_only(job["socket"], root + _SOCKET)
    for directory in (root + _HOME, root + _CACHE, job["cache"]):
        os.makedirs(directory, exist_ok=True)
        os.chown(directory, SANDBOX_USER_ID, SANDBOX_USER_ID)
    syscalls.mount(job["cache"], root + _CACHE, flags=MS_BIND)

    syscalls.replace_root(root)  # after a chroot, the copied mounts would keep the node's volumes busy
    os.chdir(_CHECKOUT)
    os.environ.update(HOME=_HOME, TMPDIR=_HOME)


def _drop_privileges() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (MAX_COMPOSE_READER_MEMORY, MAX_COMPOSE_READER_MEMORY))
    os.setgroups([])
    os.setresgid(SANDBOX_USER_ID, SANDBOX_USER_ID, SANDBOX_USER_ID)
    os.setresuid(SANDBOX_USER_ID, SANDBOX_USER_ID, SANDBOX_USER_ID)
    syscalls.die_with_parent(signal.SIGKILL)  # changing the user clears the death signal


def main() -> None:
    accept_job()
    gc.set_threshold(_OBJECTS_BEFORE_GC)
    from cli.follow.checkout import deploy_checkout

    importlib.import_module("cli.stack.build.image_sources")  # while git is still fetching
    job: CheckoutJob = json.load(sys.stdin)
    _enter_sandbox(job)
    _drop_privileges()
    deploy_checkout(DaemonClient(Endpoint(f"unix://{_SOCKET}", path=_SOCKET)), job, sys.stdout)
    os._exit(0)  # the interpreter's cleanup would compete with the starting tasks


if __name__ == "__main__":
    main()
