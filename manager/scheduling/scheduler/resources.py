"""Filters nodes by a task's reservations of CPU, memory and generic resources."""

from __future__ import annotations

from collections import Counter

from common.model.service import Reservation
from common.text.sizes import format_binary_size
from manager.scheduling.scheduler.usage import (
    NodeLoad,
    claim_generic_resources,
    count_free_generic_resources,
    generic_resource_kind,
)

CPUS, MEMORY = "CPUs", "memory"


class ResourceFilter:
    """Requires the task's reservations to fit into the node's unreserved resources."""

    fixed = False

    def __init__(self, reservation: Reservation) -> None:
        self._reservation = reservation
        self._max_free: Counter[str] = Counter()  # by kind, the most that any rejected node has free
        self._lacking: Counter[str] = Counter()  # by kind, the number of nodes that have too little

    def accepts_node(self, load: NodeLoad) -> bool:
        capacity, needed = load.node.description.resources, self._reservation
        fits = (
            (not needed.nano_cpus or load.nano_cpus + needed.nano_cpus <= capacity.nano_cpus)
            and (not needed.memory_bytes or load.memory + needed.memory_bytes <= capacity.memory_bytes)
            and (not needed.generic_resources or claim_generic_resources(load, needed.generic_resources) is not None)
        )
        if not fits:
            self._record_shortage(load)
        return fits

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        amounts = self._requested_amounts()
        if missing := [kind for kind in amounts if self._lacking[kind] == count]:
            return "; ".join(
                f"insufficient {kind}: {_format_amount(kind, amounts[kind])} requested, {self._describe_free(kind)}"
                for kind in missing
            )
        return (
            "no single node has all requested resources available: "
            f"{', '.join(f'{kind} {_format_amount(kind, amount)}' for kind, amount in amounts.items())}"
        )

    def _record_shortage(self, load: NodeLoad) -> None:
        for kind, amount in self._requested_amounts().items():
            free = _free_amount(load, kind)
            self._max_free[kind] = max(self._max_free[kind], free)
            self._lacking[kind] += free < amount

    def _requested_amounts(self) -> dict[str, int]:
        generic = {
            generic_resource_kind(r): r.discrete.value if r.discrete else 1 for r in self._reservation.generic_resources
        }
        amounts = {CPUS: self._reservation.nano_cpus, MEMORY: self._reservation.memory_bytes, **generic}
        return {kind: amount for kind, amount in amounts.items() if amount}

    def _describe_free(self, kind: str) -> str:
        return (
            f"at most {_format_amount(kind, self._max_free[kind])} available"
            if self._max_free[kind] > 0
            else "none available"
        )


def _free_amount(load: NodeLoad, kind: str) -> int:
    capacity = load.node.description.resources
    if kind == CPUS:
        return capacity.nano_cpus - load.nano_cpus
    return capacity.memory_bytes - load.memory if kind == MEMORY else count_free_generic_resources(load, kind)


def _format_amount(kind: str, amount: int) -> str:
    if kind == MEMORY:
        return format_binary_size(amount, 3)
    return f"{amount / 1e9:g}" if kind == CPUS else str(amount)
