"""Locates the init binary for HostConfig.Init: a static executable from the distribution that reaps orphans."""

from __future__ import annotations

from pathlib import Path

from common.errors import Unavailable
from common.host.requirements import CATATONIT

INIT_MOUNT_PATH = "/sbin/docker-init"  # mount target; run as [INIT_MOUNT_PATH, "--", *args]
_INIT_CANDIDATES = (
    "/usr/bin/catatonit",
    "/usr/bin/tini-static",
    "/usr/libexec/docker/docker-init",
    "/usr/bin/docker-init",
)


def find_init_binary() -> Path:
    """Return the host path of the init binary. Raises Unavailable if none is installed."""
    for candidate in map(Path, _INIT_CANDIDATES):
        if candidate.exists():
            return candidate
    if path := CATATONIT.find_executable():
        return Path(path)
    raise Unavailable(
        "no init binary found on this host: install the catatonit package (from CRB on RHEL), or omit --init"
    )
