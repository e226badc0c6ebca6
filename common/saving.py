"""What a manager tells its own node of volumes' backups: where the work is to be done, and the target with its accounts and key."""

from __future__ import annotations

import msgspec

from common.model import Target
from common.reach import NodeLocation

TARGETS_PATH = "/shoal/v1/targets"  # on the manager's UNIX socket
BACKUP_SITE_PATH = f"{TARGETS_PATH}/work"
RESTORED_VOLUME_PATH = f"{TARGETS_PATH}/home"


class BackupSiteRequest(msgspec.Struct, frozen=True, kw_only=True):
    """`volume`: the one to save, or whose backups it is about. `node`: by what a user calls it; empty for the one with the volume.
    `target`: its name, empty for that of the volume's plan. `strict`: it must be there. `restored`: the volume that is to be made."""

    volume: str = ""
    node: str = ""
    target: str = ""
    strict: bool = False
    restored: str = ""


class RestoredVolume(msgspec.Struct, frozen=True, kw_only=True):
    """The volume is on the node now."""

    volume: str
    node_id: str


class BackupSite(msgspec.Struct, frozen=True, kw_only=True):
    """`place`: None where any node will do. `target`: None where the managers know none of that name."""

    place: NodeLocation | None = None
    target: Target | None = None
