"""Volumes of databases that replicate themselves: where a home was silent for long enough, a task may begin with an empty volume elsewhere,
and gets its data from the others. The scheduler chooses the node. Until it finds one, a home that comes back stays the home.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from common.model import Node, VolumeHome
from manager.state.homes import has_replica, is_node_ready
from manager.store.base import View


def release_if_lost(view: View, home: VolumeHome, silence: Callable[[str], float]) -> tuple[VolumeHome, float]:
    """The home, released where it is time for that; else in how many seconds it may be, 0 where that is not in sight."""
    is_lost = view.get(Node, home.node_id) is not None and not is_node_ready(view, home.node_id)
    if not is_lost or not home.spec.anew or has_replica(view, home):
        return replace(home, released=False), 0
    left = 0 if home.released else home.spec.after / 10**9 - silence(home.node_id)
    return replace(home, released=left <= 0), max(left, 0)
