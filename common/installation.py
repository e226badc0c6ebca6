"""Identifies the host's installed daemon. It alone maintains the host's firewall."""

from __future__ import annotations

import os
from pathlib import Path

from common.fs.textfiles import read_text

DEFAULT_ROOT = "/var/lib/shoal"
HOST_CONFIG_FILE = Path("/etc/shoal/shoald.toml")
_UNIT = "shoald.service"
_UNIT_VARIABLE = "SHOALD_UNIT"  # the unit sets it to its own name, so a copy for a second daemon has another value


def is_installed_daemon(root: Path) -> bool:
    """Return whether the setup's unit has started this process, or `root` is the one that the host's configuration declares."""
    return os.environ.get(_UNIT_VARIABLE) == _UNIT or root.resolve() == read_declared_root().resolve()


def read_declared_root() -> Path:
    import tomllib  # imported lazily, because the client also loads the settings

    try:
        settings = tomllib.loads(read_text(HOST_CONFIG_FILE))
    except (OSError, ValueError):
        settings = {}
    return Path(str(settings.get("root", DEFAULT_ROOT)))
