"""Assigns tasks to HAProxy server slots, whose addresses can change at run time without a reload. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from common.text.addresses import split_address
from worker.proxy.sites import TaskWeights

MIN_SLOTS = 4  # per service and route


class HAProxyServerSlot(msgspec.Struct, frozen=True):
    """Represents one server slot. `target` is the task's "address:port", or "" if the slot is free."""

    target: str = ""
    weight: int = 1

    def split_target(self) -> tuple[str, int]:
        address, port = split_address(self.target)
        return address, int(port)


FREE_SLOT = HAProxyServerSlot()
ServerSlots = dict[tuple[str, str], HAProxyServerSlot]  # by site and server name, such as "<service>.3"


def assign_server_slots(tasks: TaskWeights, before: Mapping[tuple[str, str], HAProxyServerSlot]) -> ServerSlots:
    """Assign tasks to slots, keeping existing assignments and resizing only when necessary.

    A new task gets the slot that has been free longest, because connections to a slot's previous task may still be open. Free
    slots are ordered by when they were freed.
    """
    current: dict[tuple[str, str], ServerSlots] = {}
    for (site, name), server in before.items():
        current.setdefault((site, name.rpartition(".")[0]), {})[site, name] = server
    slots: ServerSlots = {}
    for (site, service), weights in tasks.items():
        slots |= _assign_service_slots(
            weights, _resize_slots(site, service, current.get((site, service), {}), len(weights))
        )
    return slots


def _resize_slots(site: str, service: str, current: ServerSlots, count: int) -> ServerSlots:
    capacity = max(MIN_SLOTS, 2 * count)
    if max(1, count) <= len(current) <= 4 * capacity:
        return current
    return {(site, f"{service}.{number}"): FREE_SLOT for number in range(capacity)} | (
        current if count > len(current) else {}
    )


def _assign_service_slots(weights: Mapping[str, int], current: ServerSlots) -> ServerSlots:
    retained = {server.target for server in current.values()} & weights.keys()
    new = iter([target for target in weights if target not in retained])
    slots, freed = {}, {}
    for key, server in current.items():
        if server.target in retained:
            slots[key] = HAProxyServerSlot(server.target, weights[server.target])
        elif server.target:
            freed[key] = FREE_SLOT
        else:
            slots[key] = _next_assignment(new, weights)
    return slots | {key: _next_assignment(new, weights) for key in freed}


def _next_assignment(new: Iterator[str], weights: Mapping[str, int]) -> HAProxyServerSlot:
    target = next(new, "")
    return HAProxyServerSlot(target, weights[target]) if target else FREE_SLOT


def server_slot_update_commands(
    before: Mapping[tuple[str, str], HAProxyServerSlot], after: ServerSlots
) -> Iterator[str]:
    """Yield the runtime API commands that update the slots. New tasks are enabled first, so that a backend is never left empty."""
    for (site, name), server in after.items():
        if server.target and before.get((site, name)) != server:
            address, port = server.split_target()
            yield f"set server {site}/{name} addr {address} port {port}"
            yield f"set server {site}/{name} weight {server.weight}"
            yield f"set server {site}/{name} state ready"
    for (site, name), server in before.items():
        if server.target and not after.get((site, name), FREE_SLOT).target:
            yield f"set server {site}/{name} state maint"


def find_preferred_servers(slots: ServerSlots, addresses: Mapping[str, set[str]]) -> dict[str, str]:
    """Return, by site, the name of the server that has one of the site's preferred addresses."""
    return {
        site: name
        for (site, name), server in slots.items()
        if site in addresses and server.target and server.split_target()[0] in addresses[site]
    }


def removed_route_slots(before: Mapping[tuple[str, str], HAProxyServerSlot], after: ServerSlots) -> ServerSlots:
    remaining = {site for site, _ in after}
    return {key: server for key, server in before.items() if key[0] not in remaining}
