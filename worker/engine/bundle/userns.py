"""Adapts a bundle for a container that runs in a remapped user namespace (see worker/host/userns.py)."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from common.host.subids import SUBID_COUNT
from common.host.user_namespace import is_in_user_namespace
from common.settings import DaemonSettings
from worker.engine.bundle import bundle_mounts
from worker.engine.container.record import MountPoint
from worker.host.userns import UserNamespace

_PING_GROUP_RANGE = "net.ipv4.ping_group_range"


@contextmanager
def apply_user_namespace(
    spec: dict[str, Any],
    bundle: Path,
    settings: DaemonSettings,
    users: UserNamespace | None,
    points: Iterable[MountPoint] = (),
) -> Iterator[None]:
    """Add the user namespace and ID-mapped mounts to `spec`. Create the container inside the block.

    `users` is None for a container in the daemon's own user namespace.
    """
    sysctls = spec["linux"]["sysctl"]
    if (users is not None or is_in_user_namespace()) and sysctls.get(_PING_GROUP_RANGE) == "0 2147483647":
        spec["linux"]["sysctl"] = sysctls | {_PING_GROUP_RANGE: f"0 {SUBID_COUNT - 1}"}  # the highest mapped group
    if users is None:
        yield
        return
    spec["linux"]["namespaces"].append({"type": "user", "path": str(users.namespace_path)})
    # the namespace already has these mappings, but runc requires them
    for kind, host_id in zip(("uid", "gid"), users.ids or (), strict=False):
        spec["linux"][f"{kind}Mappings"] = [{"containerID": 0, "hostID": host_id, "size": SUBID_COUNT}]
    daemon_dirs = (f"{settings.root}/", f"{settings.state}/")
    # Image mounts are already ID-mapped in their layers. Newer kernels would map them twice, leaving all files unowned.
    images = {point.destination for point in points if point.type == "image"}
    for number, mount in enumerate(spec["mounts"]):
        if mount["type"] == "bind" and mount["source"].startswith(daemon_dirs) and mount["destination"] not in images:
            with suppress(OSError):  # the volume's file system has no ID-mapped mounts: use its IDs unchanged
                fd = users.open_idmapped_mount(mount["source"], recursive=True)
                mount["source"] = str(bundle_mounts.attach_mount_to_bundle(bundle, f"users-{number}", fd))
    try:
        spec["root"]["path"] = str(_expose_rootfs(bundle, spec["root"]["path"], settings, users))
        yield
    finally:
        bundle_mounts.unmount_subpaths(bundle)


def _expose_rootfs(bundle: Path, rootfs: str, settings: DaemonSettings, users: UserNamespace) -> Path:
    """Bind-mount the rootfs at a path that only the remapped users can traverse. They have no access to the daemon's root directory."""
    root = os.open(rootfs, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        path = bundle_mounts.bind_mount_fd(bundle, "rootfs", root)
    finally:
        os.close(root)
    assert users.ids is not None
    for parent in path.parents:
        if parent == settings.state:
            break
        os.chown(parent, 0, users.ids.gid)
        os.chmod(parent, 0o710)
    return path
