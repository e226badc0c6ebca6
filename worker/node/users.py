"""Users of containers that are others than the machine's (`--userns-remap`): one user namespace for the node's containers.

On the disk everything has the ids that containers see, so layers, volumes and writable layers are the same with and without:
mounts of them translate (mount_setattr(2)), which needs Linux 5.19, and 6.3 where the root folder lies on a tmpfs.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from common.durable import ensure_private_dir
from common.errors import Conflict, Unsupported
from common.model.container import HostConfig
from common.settings import Settings
from common.subids import SUBID_COUNT, Subids, resolve_subids
from worker.runtime import syscalls
from worker.runtime.syscalls import MNT_DETACH, MS_BIND, UMOUNT_NOFOLLOW, mount, unmount

_HOLDER_COMMAND = ("sh", "-c", "echo; exec cat")  # says when it is there, and ends with its standard input


class UserNamespace:
    """`start_up()` before anything else. Without the setting containers share the machine's users."""

    def __init__(self, settings: Settings) -> None:
        self._root = settings.root
        self._directory = settings.state / "users"
        self.ids: Subids | None = resolve_subids(settings.userns_remap)

    @property
    def namespace_path(self) -> Path:
        """The user namespace, pinned. Its name tells the ids, so that one of other settings is another one."""
        assert self.ids is not None
        return self._directory / f"{self.ids.uid}.{self.ids.gid}"

    def start_up(self) -> None:
        """Raises Unsupported where the kernel or the file system cannot translate ids."""
        if self.ids is None:
            return
        for above in self._directory.parents:
            if not above.stat().st_mode & 0o001:
                raise Unsupported(
                    f"userns-remap needs a --state that all users may walk to, which {above} does not let them"
                )
        ensure_private_dir(self._directory)
        for left in (
            *self._directory.glob("layers-*/*"),
            *self._directory.glob("layers-*"),
        ):  # of a start that was killed
            _remove_mount_point(left)
        if not self._is_pinned():
            self.namespace_path.touch()
            with _namespace_holder("unshare", "--user") as pid:
                for kind, begin in zip(("uid", "gid"), self.ids, strict=True):
                    Path(f"/proc/{pid}/{kind}_map").write_text(f"0 {begin} {SUBID_COUNT}\n")
                mount(f"/proc/{pid}/ns/user", str(self.namespace_path), flags=MS_BIND)
        try:
            os.close(self.open_idmapped_mount(self._root))
        except OSError as error:
            raise Unsupported(
                f"userns-remap needs mounts that translate ids, which {self._root} cannot have here ({error.strerror}): "
                "Linux 5.19 has them for ext4, xfs and btrfs, 6.3 for tmpfs"
            ) from None

    def _is_pinned(self) -> bool:
        return self.namespace_path.exists() and self.namespace_path.stat().st_dev != self._directory.stat().st_dev

    def is_remapped(self, host: HostConfig) -> bool:
        """Whether the container's users are others than the machine's."""
        return self.ids is not None and host.userns_mode != "host"

    def open_idmapped_mount(self, path: Path | str, *, recursive: bool = False) -> int:
        """A mount of `path`, not yet in any place, in which the ids of the disk are those of containers. Raises OSError."""
        namespace = os.open(self.namespace_path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return syscalls.open_idmapped_mount(str(path), namespace, recursive=recursive)
        finally:
            os.close(namespace)


def _remove_mount_point(point: Path) -> None:
    """Unmount what is there, then remove the mount point: never anything in what was mounted."""
    with suppress(OSError):  # nothing is mounted there
        unmount(str(point), MNT_DETACH | UMOUNT_NOFOLLOW)
    point.rmdir()  # which a mount point refuses


def user_namespace_path(users: UserNamespace | None) -> str:
    return "" if users is None else str(users.namespace_path)


def map_to_host_ids(pid: int, user: Mapping[str, int]) -> tuple[int, int]:
    """The ids that `user` (uid and gid, in OCI's words) of the process's user namespace has on the machine. Raises Conflict where the
    process has just ended."""
    try:
        begins = [int(Path(f"/proc/{pid}/{kind}_map").read_text().split()[1]) for kind in ("uid", "gid")]
    except (OSError, IndexError):
        raise Conflict(f"the container's process {pid} has ended: start the container first") from None
    uid, gid = (begin + user[kind] for begin, kind in zip(begins, ("uid", "gid"), strict=True))
    return uid, gid


def create_owned_netns(users: str, path: Path) -> None:
    """Pin a network namespace at `path` that belongs to the user namespace `users`: only so may those see it in /sys."""
    with _namespace_holder("nsenter", f"--user={users}", "--", "unshare", "--net") as pid:
        mount(f"/proc/{pid}/ns/net", str(path), flags=MS_BIND)


@contextmanager
def _namespace_holder(*command: str) -> Iterator[int]:
    """The pid of a process that lives in what the command makes, as long as the block lasts."""
    with subprocess.Popen([*command, "--", *_HOLDER_COMMAND], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        if process.stdout.readline() != b"\n":
            raise Unsupported(f"this machine makes no user namespaces: {command[0]} failed")
        try:
            yield process.pid
        finally:
            process.stdin.close()
