"""Finds the data directories of the Docker installations on this host, whether or not they are running."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

_DEFAULT_ROOTS = ("var/lib/docker", "var/snap/docker/common/var-lib-docker", "home/*/.local/share/docker")
_CONFIG_FILES = (
    "etc/docker/daemon.json",
    "etc/default/docker",
    "etc/systemd/system/docker.service",
    "etc/systemd/system/docker.service.d/*.conf",
    "usr/lib/systemd/system/docker.service",
    "var/snap/docker/current/config/daemon.json",
)
_DATA_ROOT = re.compile(r"""data-root["':=\s]+/([^"'\s]+)""")


def find_docker_roots(host: Path = Path("/")) -> list[Path]:
    """Blocking."""
    roots = set[Path]()
    for pattern in _DEFAULT_ROOTS:
        with suppress(OSError):
            roots.update(host.glob(pattern))
    for pattern in _CONFIG_FILES:
        for file in host.glob(pattern):
            with suppress(OSError):
                roots.update(host / path for path in _DATA_ROOT.findall(file.read_text(errors="replace")))
    return sorted(root for root in roots if os.path.isdir(root / "containers"))
