"""Assigns tasks to HAProxy server slots, whose addresses can change at run time without a reload. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from worker.proxy.sites import TaskWeights

MIN_SLOTS = 4  # per service and route


class ServerSlot(msgspec.Struct, frozen=True):
    """Represents one server slot. `place` is the task's "address:port", or "" if the slot is free."""

    place: str = ""
    weight: int = 1


FREE_SLOT = ServerSlot()
ServerSlots = dict[tuple[str, str], ServerSlot]  # by site and server name, such as "<service>.3"


def assign_slots(tasks: TaskWeights, before: Mapping[tuple[str, str], ServerSlot]) -> ServerSlots:
    """Assign tasks to slots, keeping existing assignments and resizing only when necessary.

    A new task gets the slot that has been free longest, because connections to a slot's previous task may still be open. Free
    slots are ordered by when they were freed.
    """
    had: dict[tuple[str, str], ServerSlots] = {}
    for (site, name), server in before.items():
        had.setdefault((site, name.rpartition(".")[0]), {})[site, name] = server
    found: ServerSlots = {}
    for (site, service), wanted in tasks.items():
        found |= _assign_service_slots(wanted, _resize_slots(site, service, had.get((site, service), {}), len(wanted)))
    return found


def _resize_slots(site: str, service: str, had: ServerSlots, count: int) -> ServerSlots:
    room = max(MIN_SLOTS, 2 * count)
    if max(1, count) <= len(had) <= 4 * room:
        return had
    return {(site, f"{service}.{number}"): FREE_SLOT for number in range(room)} | (had if count > len(had) else {})


def _assign_service_slots(wanted: Mapping[str, int], had: ServerSlots) -> ServerSlots:
    stays = {server.place for server in had.values()} & wanted.keys()
    new = iter([place for place in wanted if place not in stays])
    kept, freed = {}, {}
    for key, server in had.items():
        if server.place in stays:
            kept[key] = ServerSlot(server.place, wanted[server.place])
        elif server.place:
            freed[key] = FREE_SLOT
        else:
            kept[key] = _next_assignment(new, wanted)
    return kept | {key: _next_assignment(new, wanted) for key in freed}


def _next_assignment(new: Iterator[str], wanted: Mapping[str, int]) -> ServerSlot:
    place = next(new, "")
    return ServerSlot(place, wanted[place]) if place else FREE_SLOT


def slot_update_commands(before: Mapping[tuple[str, str], ServerSlot], after: ServerSlots) -> Iterator[str]:
    """Yield the runtime API commands that update the slots. New tasks are enabled first, so that a backend is never left empty."""
    for (site, name), server in after.items():
        if server.place and before.get((site, name)) != server:
            address, _, port = server.place.rpartition(":")
            yield f"set server {site}/{name} addr {address.strip('[]')} port {port}"
            yield f"set server {site}/{name} weight {server.weight}"
            yield f"set server {site}/{name} state ready"
    for (site, name), server in before.items():
        if server.place and not after.get((site, name), FREE_SLOT).place:
            yield f"set server {site}/{name} state maint"


def removed_route_slots(before: Mapping[tuple[str, str], ServerSlot], after: ServerSlots) -> ServerSlots:
    """Return the slots of routes that no longer exist."""
    stay = {site for site, _ in after}
    return {key: server for key, server in before.items() if key[0] not in stay}
