"""The bundle of a container whose users are others than the machine's (worker/node/users.py)."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from common.settings import Settings
from common.subids import SUBID_COUNT
from worker.engine.bundle import bundlemounts
from worker.engine.container.record import MountPoint
from worker.node.users import UserNamespace

_PING_GROUP_RANGE = "net.ipv4.ping_group_range"


@contextmanager
def apply_user_namespace(
    spec: dict[str, Any],
    bundle: Path,
    settings: Settings,
    users: UserNamespace | None,
    points: Iterable[MountPoint] = (),
) -> Iterator[None]:
    """Make the spec that of such a container, for as long as the runtime creates it. Not for one that has the machine's users."""
    if users is None:
        yield
        return
    spec["linux"]["namespaces"].append({"type": "user", "path": str(users.namespace_path)})
    for kind, begin in zip(
        ("uid", "gid"), users.ids or (), strict=False
    ):  # what the namespace has; runc wants to be told
        spec["linux"][f"{kind}Mappings"] = [{"containerID": 0, "hostID": begin, "size": SUBID_COUNT}]
    sysctls = spec["linux"]["sysctl"]
    if sysctls.get(_PING_GROUP_RANGE) == "0 2147483647":
        sysctls[_PING_GROUP_RANGE] = f"0 {SUBID_COUNT - 1}"  # more groups it does not have
    ours = (f"{settings.root}/", f"{settings.state}/")
    # A mounted image is translated by its layers. Newer kernels would do it once more, and all its files would be nobody's.
    images = {point.destination for point in points if point.type == "image"}
    for number, mount in enumerate(spec["mounts"]):
        if mount["type"] == "bind" and mount["source"].startswith(ours) and mount["destination"] not in images:
            with suppress(OSError):  # a volume on a file system that cannot translate: its ids are what they are
                made = users.open_idmapped_mount(mount["source"], recursive=True)
                mount["source"] = str(bundlemounts.attach_mount(bundle, f"users-{number}", made))
    try:
        spec["root"]["path"] = str(_expose_rootfs(bundle, spec["root"]["path"], settings, users))
        yield
    finally:
        bundlemounts.unmount_subpaths(bundle)


def _expose_rootfs(bundle: Path, rootfs: str, settings: Settings, users: UserNamespace) -> Path:
    """The root file system where its users may walk to it, and no others: below the root folder they may not."""
    root = os.open(rootfs, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        path = bundlemounts.bind_mount_fd(bundle, "rootfs", root)
    finally:
        os.close(root)
    assert users.ids is not None
    for folder in path.parents:
        if folder == settings.state:
            break
        os.chown(folder, 0, users.ids.gid)
        os.chmod(folder, 0o710)
    return path
