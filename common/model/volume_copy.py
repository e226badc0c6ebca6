"""Defines how a node describes its data for a volume name, and which of that data a primary uses.

A lineage is one history of data. It starts with an empty volume, and its ID stays with every replica, set-aside copy and backup. The
epoch orders the copies of one lineage: it increases whenever the primary changes.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from common.model.base import EPOCH, Spec
from common.model.volume_placement import VolumePlacement

VOLUME, REPLICA, DELETED = "volume", "replica", "deleted"


class VolumeCopy(Spec, frozen=True, kw_only=True):
    """Describes one copy of a volume's data on a node.

    - `kind`: volume, replica, or deleted for a primary's volume that a user has removed.
    - `lineage`: "" if the copy has none yet, or was written by an earlier release.
    - `epoch`: 0 if no cluster has placed the volume.
    - `restored`: a user restored it from a backup, and the node has not used it as a primary since.
    - `empty`: it has no files. Only volumes that were never placed are checked.
    - `matches_image`: it is a project volume that holds only the files of the image that was last delivered to it.
    - `includes_inner_volumes`: it is a volume with that label (common/specs/inner_volumes.py).
    - `handed_to`: the ID of the node that received all of its data for a move, until the volume is used again.
    - `taken_at`, `logical_time`: as in VolumeState, for a replica that no primary has contacted since the daemon started.
    """

    kind: str = VOLUME
    lineage: str = ""
    epoch: int = 0
    restored: bool = False
    empty: bool = False
    handed_to: str = ""
    taken_at: datetime = EPOCH
    logical_time: datetime = EPOCH
    matches_image: bool = False
    includes_inner_volumes: bool = False

    def belongs_to(self, lineage: str) -> bool:
        """Return whether this is data of `lineage`. Any data matches an unknown lineage, and so does data from an earlier release."""
        return self.kind != DELETED and (not lineage or (self.epoch > 0 and self.lineage in ("", lineage)))


def select_primary_copy(placement: VolumePlacement, copies: Iterable[VolumeCopy]) -> VolumeCopy | None:
    """Return the copy that the primary uses, out of those that it holds, or None if it lacks the volume's data.

    A replica must predate the placement's epoch. Otherwise it shows that another node has been the primary since.
    """
    usable = (
        copy
        for copy in copies
        if (copy.restored or copy.belongs_to(placement.lineage))
        and (copy.kind == VOLUME or copy.epoch < placement.epoch)
    )
    return max(usable, key=lambda copy: (copy.restored, copy.epoch, copy.kind == VOLUME), default=None)


def awaits_adoption(placement: VolumePlacement, copy: VolumeCopy) -> bool:
    """Return whether the managers have yet to record the lineage or the epoch of the primary's copy."""
    return copy.epoch > placement.epoch or not copy.belongs_to(placement.lineage)
