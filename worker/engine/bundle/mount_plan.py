"""Builds the OCI mounts for a start. Volume subpaths are opened so that symlinks cannot escape the volume."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from common.errors import InvalidArgument
from common.model.container import HostConfig
from worker.engine.bundle import bundle_mounts
from worker.engine.bundle.docker_socket_mounts import create_socket_placeholder, is_missing_docker_socket
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.engine.spec.mounts import missing_bind_source_message
from worker.engine.spec.security import parse_security
from worker.host.bind_sources import create_bind_source
from worker.images.store import LocalImageStore
from worker.runtime import selinux
from worker.runtime.init import INIT_MOUNT_PATH, find_init_binary
from worker.runtime.syscalls import open_beneath
from worker.volumes.local import LocalVolumeStore

# propagation mode → mountinfo optional fields, one of which the source must have
_REQUIRED_MOUNTINFO_FIELDS = {
    "shared": ("shared:",),
    "slave": ("shared:", "master:"),
}
_RESTRICTED_OPTIONS = ["nosuid", "noexec", "nodev"]


class ContainerMountPlan:
    """Prepares the mounts of one start. Leaving the context unmounts the subpaths, so create the container inside it.

    `root` is the host uid and gid that the container's root maps to.
    """

    def __init__(
        self, container: Container, volumes: LocalVolumeStore, images: LocalImageStore, root: tuple[int, int] = (0, 0)
    ) -> None:
        self._root_owner = root
        self._container = container
        self._images = images
        self._volumes = volumes

    def __enter__(self) -> ContainerMountPlan:
        return self

    def __exit__(self, *_: object) -> None:
        bundle_mounts.unmount_subpaths(self._container.bundle)

    async def prepare_mounts(self, shm: Path | None, files: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the system mounts, then `files` and the container's mounts, parents first.

        The container's mounts take precedence. `shm` is a host directory to use instead of a new /dev/shm.
        """
        mounts = [
            await self._prepare_mount(point)
            for point in (*self._container.record.mounts, *self._container.record.files)
        ]
        await self._relabel([mount["source"] for mount in mounts[len(self._container.record.mounts) :]], shared=False)
        # other containers may share the network namespace
        await self._relabel([mount["source"] for mount in files], shared=True)
        destinations = {mount["destination"] for mount in mounts}
        system = [
            mount
            for mount in system_mounts(self._container.host_config, shm)
            if mount["destination"] not in destinations
        ]
        mounts += [mount for mount in files if mount["destination"] not in destinations]
        if self._container.host_config.init:
            mounts.append(_bind_mount(str(find_init_binary()), INIT_MOUNT_PATH, ["ro"]))
        return system + sorted(mounts, key=lambda mount: str(mount["destination"]).count("/"))

    async def _prepare_mount(self, point: MountPoint) -> dict[str, Any]:
        if point.type == "tmpfs":
            return {
                "destination": point.destination,
                "type": "tmpfs",
                "source": "tmpfs",
                "options": list(point.options),
            }
        if is_missing_docker_socket(point):
            source = create_socket_placeholder(self._container.bundle)
        elif point.type == "bind":
            source = _prepare_bind_source(point, self._root_owner)
        elif point.type == "image":
            root = next(root for root, other in self._container.record.image_mounts.items() if other is point)
            directory = await self._images.mount_rootfs(root)
            source = self._mount_subpath(directory, point) if point.subpath else str(directory)
        else:
            directory = await self._volumes.acquire(point.name, self._container.id)
            source = self._mount_subpath(directory, point) if point.subpath else str(directory)
        if relabel := {"z", "Z"} & set(point.mode.split(",")):
            await self._relabel([source], shared="z" in relabel)
        return _bind_mount(source, point.destination, _bind_options(point), recursive=point.recursive)

    async def _relabel(self, sources: Sequence[str], *, shared: bool) -> None:
        """Give `sources` this container's SELinux file label, or the shared one, if SELinux is in use."""
        if label := self._container.record.mount_label:
            for source in sources:
                await asyncio.to_thread(selinux.selinux_relabel, source, label, shared=shared)

    def _mount_subpath(self, directory: Path, point: MountPoint) -> str:
        subpath, number = point.subpath, self._container.record.mounts.index(point)
        root = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fd = open_beneath(root, subpath, os.O_PATH)
        except OSError as error:
            if error.errno == errno.EXDEV:
                reason = "path concatenation escapes the base directory"
                raise InvalidArgument(f"{reason}: {subpath!r} resolves outside the {point.type}") from None
            raise InvalidArgument(
                f"cannot access path {subpath!r} in the {point.type}: {(error.strerror or '').lower()}"
            ) from None
        finally:
            os.close(root)
        try:
            if not stat.S_ISDIR(os.fstat(fd).st_mode) and not stat.S_ISREG(os.fstat(fd).st_mode):
                raise InvalidArgument(f"path {subpath!r} in the {point.type} is not a directory or a regular file")
            return str(bundle_mounts.bind_mount_fd(self._container.bundle, number, fd))
        finally:
            os.close(fd)


def _prepare_bind_source(point: MountPoint, owner: tuple[int, int]) -> str:
    path = Path(point.source)
    if not path.exists():
        if not point.create_source:
            raise InvalidArgument(f'invalid mount config for type "bind": {missing_bind_source_message(point.source)}')
        create_bind_source(path, owner)
    check_mount_propagation(point)
    return point.source


def _bind_options(point: MountPoint) -> list[str]:
    propagation = point.propagation or "rprivate"
    if not point.recursive:
        # With recursive propagation, crun would also bind the submounts.
        return [propagation.removeprefix("r"), "rw" if point.rw else "ro"]
    if point.rw:
        return [propagation, "rw"]
    recursive = point.recursive_read_only == "force" or (
        point.recursive_read_only != "off" and propagation == "rprivate"
    )
    # On a file, "rro" adds nothing to "ro", and crun rejects it.
    is_dir = point.type == "bind" and os.path.isdir(point.source)
    return [propagation, "ro", *(["rro"] if recursive and is_dir else [])]


def _bind_mount(source: str, destination: str, options: list[str], *, recursive: bool = True) -> dict[str, Any]:
    kind = "rbind" if recursive else "bind"
    return {"destination": destination, "type": "bind", "source": source, "options": [kind, *options]}


def system_mounts(host: HostConfig, shm: Path | None) -> list[dict[str, Any]]:
    """Return the mounts that every container has, as in Docker."""
    access = "rw" if host.privileged else "ro"
    cgroup_access = "rw" if parse_security(host).writable_cgroups else access
    mounts = [
        _fs_mount("/proc", "proc", _RESTRICTED_OPTIONS),
        _fs_mount("/dev", "tmpfs", ["nosuid", "strictatime", "mode=755", "size=65536k"]),
        _fs_mount("/dev/pts", "devpts", ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"]),
        _fs_mount("/sys", "sysfs", [*_RESTRICTED_OPTIONS, access]),
        _fs_mount("/sys/fs/cgroup", "cgroup", [*_RESTRICTED_OPTIONS, "relatime", cgroup_access]),
    ]
    return mounts + _ipc_mounts(host, shm)


def _ipc_mounts(host: HostConfig, shm: Path | None) -> list[dict[str, Any]]:
    """Return the /dev/mqueue and /dev/shm mounts. /dev/mqueue shows the queues of whichever IPC namespace the container is in."""
    queue = _fs_mount("/dev/mqueue", "mqueue", _RESTRICTED_OPTIONS)
    if host.ipc_mode == "none":
        return [queue]
    if host.ipc_mode == "host":
        return [queue, _bind_mount("/dev/shm", "/dev/shm", ["rprivate"])]
    if shm is not None:
        return [queue, _bind_mount(str(shm), "/dev/shm", ["rprivate"])]
    return [queue, _fs_mount("/dev/shm", "tmpfs", [*_RESTRICTED_OPTIONS, "mode=1777", f"size={host.shm_size}"])]


def _fs_mount(destination: str, kind: str, options: list[str]) -> dict[str, Any]:
    source = "shm" if destination == "/dev/shm" else kind
    return {"destination": destination, "type": kind, "source": source, "options": list(options)}


def with_default_propagation(point: MountPoint, root: Path) -> MountPoint:
    """Give a bind mount its default propagation mode if the user chose none.

    As in Docker, a source that contains or is inside the daemon's `root` directory (-v /:/host) gets rslave if the host allows
    it, so that it follows later mounts and unmounts.
    """
    if point.type != "bind" or point.propagation:
        return point
    if root.is_relative_to(point.source) or Path(point.source).is_relative_to(root):
        read_only = "" if point.rw else point.recursive_read_only or "force"  # as for a private mount
        candidate = msgspec.structs.replace(point, propagation="rslave", recursive_read_only=read_only)
        with suppress(InvalidArgument):
            check_mount_propagation(candidate)
            return candidate
    return msgspec.structs.replace(point, propagation="rprivate")


def check_mount_propagation(point: MountPoint) -> None:
    """Raise InvalidArgument, with Docker's message, if the source's mount cannot provide the requested propagation."""
    needed = _REQUIRED_MOUNTINFO_FIELDS.get(point.propagation.removeprefix("r"))
    if needed is None:
        return
    mount, fields = find_containing_mount(os.path.realpath(point.source), Path("/proc/self/mountinfo").read_text())
    if not any(field.startswith(needed) for field in fields):
        kind = "shared mount" if len(needed) == 1 else "shared or slave mount"
        raise InvalidArgument(f"path {point.source} is mounted on {mount} but it is not a {kind}")


def find_containing_mount(path: str, mountinfo: str) -> tuple[str, list[str]]:
    """Return the mount point that contains `path` and its optional fields. Of stacked mounts, the last one is on top."""
    best: tuple[str, list[str]] = ("/", [])
    for line in mountinfo.splitlines():
        fields = line.split(" ")
        target = fields[4].encode().decode("unicode_escape")
        inside = path == target or path.startswith(target.rstrip("/") + "/")
        if inside and len(target) >= len(best[0]):
            best = (target, fields[6 : fields.index("-")])
    return best
