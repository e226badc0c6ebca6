"""Refuses to take over a running node from an unsupported release.

Only the release that last ran counts. Containers of any age are adopted once a supported release has run on the node.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from common.errors import Conflict
from common.settings import DaemonSettings
from common.version import describe_unsupported_release, is_unsupported_version
from shoal.data_format import DataFormatStamp, read_stamp
from shoal.directory_lock import is_directory_locked
from shoal.processes import list_container_pids


def check_live_upgrade(settings: DaemonSettings) -> None:
    """Raise Conflict if the daemon or the containers of an unsupported release are running. This changes nothing."""
    if not is_unsupported_version(find_last_version(settings.root)):
        return
    if is_directory_locked(settings.root) or list_container_pids(settings.state):
        raise Conflict(
            f"{describe_unsupported_release('this running node')}. Nothing was changed. To upgrade directly, with downtime, "
            "run `systemctl disable shoald` and reboot on every node, then run `shoald setup --yes`"
        )


def find_last_version(root: Path) -> str:
    """Return the version that last used the directory, or "" if that is unknown."""
    try:
        return read_stamp(root).shoal
    except FileNotFoundError:
        return DataFormatStamp().shoal if (root / "swarm").exists() else ""
    except (OSError, msgspec.MsgspecError):
        return ""
