"""Looks up the services of anonymous volumes, and their placements while they move (manager/loops/volumes/slot_volume_moves.py)."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Service, VolumePlacement
from manager.store.base import StoreView


def find_volume_heir(view: StoreView, creator_id: str) -> Service | None:
    """Return the service that created an anonymous volume, or the one that a deploy has restored in its place."""
    return view.get(Service, creator_id) or next(iter(view.find(Service, "former", creator_id)), None)


def find_slot_placements(view: StoreView, service_id: str, slot: int | None = None) -> list[VolumePlacement]:
    """Return the placements that the slot's tasks follow. Without a slot, return those of the whole service."""
    return [
        placement
        for placement in view.find(VolumePlacement, "owner", service_id)
        if placement.owner and not placement.retired and slot in (None, placement.owner.slot)
    ]


def slot_volume_names(view: StoreView, service_id: str, slot: int | None = None) -> list[str]:
    return [placement.spec.name for placement in find_slot_placements(view, service_id, slot)]


def slot_volume_paths(view: StoreView, service_id: str, slot: int) -> set[str]:
    return {placement.owner.path for placement in find_slot_placements(view, service_id, slot) if placement.owner}


def retire_placement(placement: VolumePlacement) -> VolumePlacement:
    """Cancel any move, and stop tasks from following the placement. The volume stays on its primary."""
    return replace(placement, retired=True, move_target="", closed=False, replicas=[])
