"""Implements `--userns-remap`, with one user namespace shared by the node's containers.

Files on disk have the IDs that containers see, so images, volumes and writable layers are identical with and without remapping.
Idmapped mounts (mount_setattr(2)) translate the IDs. They need Linux 5.19, or 6.3 if the root directory is on tmpfs.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from common.errors import Conflict, Unsupported
from common.fs.durable import ensure_private_dir
from common.host.subids import SUBID_COUNT, Subids, resolve_subids
from common.model.container import HostConfig
from common.settings import DaemonSettings
from worker.runtime import syscalls
from worker.runtime.syscalls import MNT_DETACH, MS_BIND, UMOUNT_NOFOLLOW, mount, unmount

_HOLDER_COMMAND = ("sh", "-c", "echo; exec cat")  # prints a line when ready, and exits when stdin closes


class UserNamespace:
    """Manages the user namespace. Call `start_up` first. Without --userns-remap, containers use the host's namespace."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._root = settings.root
        self._directory = settings.state / "users"
        self.ids: Subids | None = resolve_subids(settings.userns_remap)

    @property
    def namespace_path(self) -> Path:
        """Return the path at which the user namespace is pinned. It includes the IDs, so changing the settings creates a new namespace."""
        assert self.ids is not None
        return self._directory / f"{self.ids.uid}.{self.ids.gid}"

    def start_up(self) -> None:
        """Create and pin the user namespace. Raises Unsupported if the kernel or file system lacks idmapped mounts."""
        if self.ids is None:
            return
        for parent in self._directory.parents:
            if not parent.stat().st_mode & 0o001:
                raise Unsupported(
                    f"userns-remap requires a --state directory that all users can traverse, but {parent} is not world-executable"
                )
        ensure_private_dir(self._directory)
        # left by an interrupted start
        for stale in (
            *self._directory.glob("layers-*/*"),
            *self._directory.glob("layers-*"),
        ):
            _remove_mount_point(stale)
        if not self._is_pinned():
            self.namespace_path.touch()
            with _namespace_holder("unshare", "--user") as pid:
                for kind, base in zip(("uid", "gid"), self.ids, strict=True):
                    Path(f"/proc/{pid}/{kind}_map").write_text(f"0 {base} {SUBID_COUNT}\n")
                mount(f"/proc/{pid}/ns/user", str(self.namespace_path), flags=MS_BIND)
        try:
            os.close(self.open_idmapped_mount(self._root))
        except OSError as error:
            raise Unsupported(
                f"userns-remap requires idmapped mounts, which are not supported for {self._root} "
                f"({error.strerror}): use Linux 5.19 or later with ext4, xfs or btrfs, or 6.3 or later with tmpfs"
            ) from None

    def _is_pinned(self) -> bool:
        return self.namespace_path.exists() and self.namespace_path.stat().st_dev != self._directory.stat().st_dev

    def is_remapped(self, host: HostConfig) -> bool:
        return self.ids is not None and host.userns_mode != "host"

    def open_idmapped_mount(self, path: Path | str, *, recursive: bool = False) -> int:
        """Return the descriptor of a detached, idmapped mount of `path`. Raises OSError."""
        namespace = os.open(self.namespace_path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return syscalls.open_idmapped_mount(str(path), namespace, recursive=recursive)
        finally:
            os.close(namespace)


def _remove_mount_point(point: Path) -> None:
    """Unmount and remove a mount point, without ever deleting the mounted content."""
    with suppress(OSError):  # nothing is mounted
        unmount(str(point), MNT_DETACH | UMOUNT_NOFOLLOW)
    point.rmdir()  # fails if it is still mounted


def user_namespace_path(userns: UserNamespace | None) -> str:
    return "" if userns is None else str(userns.namespace_path)


def map_to_host_ids(pid: int, user: Mapping[str, int]) -> tuple[int, int]:
    """Map an OCI `user` (uid and gid) in the process's user namespace to host IDs. Raises Conflict if the process has exited."""
    try:
        if os.path.samefile(f"/proc/{pid}/ns/user", "/proc/self/ns/user"):  # its map would show the parent's IDs
            return user["uid"], user["gid"]
        bases = [int(Path(f"/proc/{pid}/{kind}_map").read_text().split()[1]) for kind in ("uid", "gid")]
    except (OSError, IndexError):
        raise Conflict(f"the container's process {pid} has exited: start the container first") from None
    uid, gid = (base + user[kind] for base, kind in zip(bases, ("uid", "gid"), strict=True))
    return uid, gid


def create_owned_netns(userns: str, path: Path) -> None:
    """Pin a new network namespace at `path`. `userns` owns it, which lets containers see its interfaces in /sys."""
    with _namespace_holder("nsenter", f"--user={userns}", "--", "unshare", "--net") as pid:
        mount(f"/proc/{pid}/ns/net", str(path), flags=MS_BIND)


@contextmanager
def _namespace_holder(*command: str) -> Iterator[int]:
    """Yield the PID of a process that stays in the namespaces created by `command` until the block exits."""
    with subprocess.Popen([*command, "--", *_HOLDER_COMMAND], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        if process.stdout.readline() != b"\n":
            raise Unsupported(f"user namespaces are not available on this host: {command[0]} failed")
        try:
            yield process.pid
        finally:
            process.stdin.close()
