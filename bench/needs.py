"""The programs that each NAME runs. They are looked for first: most start behind nsenter, where a missing one shows only as a
server that never answers."""

from __future__ import annotations

import shutil
from collections.abc import Iterable

_NODE = ("ip", "nsenter", "conmon", "crun", "busybox", "docker")
_LAB = (*_NODE, "nft", "tc")
_NEEDED = {
    **dict.fromkeys(("consensus", "scheduler", "hollow", "scale", "mesh"), ()),
    **dict.fromkeys(("managers", "etcd_log"), ("etcd",)),
    **dict.fromkeys(("failover", "reach", "changes"), _LAB),
    "pull": (*_NODE, "docker-registry", "skopeo", "curl", "mkfs.ext4"),
    "serve": (*_NODE, "docker-registry", "curl", "ss"),
    "fanout": (*_LAB, "docker-registry", "skopeo", "mkfs.ext4"),
    "overlay": (*_LAB, "wg", "wireguard-go"),
    "web": (*_NODE, "haproxy", "ab", "curl"),
    "cp": (*_NODE, "mkfs.ext4"),
}  # any other NAME starts a node


def missing(names: Iterable[str]) -> list[str]:
    """What these NAMEs run and the PATH does not have."""
    needed = {program for name in names for program in _NEEDED.get(name, _NODE)}
    return sorted(program for program in needed if shutil.which(program) is None)
