"""Filters nodes by a task's reservations of CPU, memory and generic resources."""

from __future__ import annotations

from collections import Counter

from common.model.service import Reservation
from common.text.sizes import format_binary_size
from manager.scheduling.scheduler.usage import NodeLoad, claim_generic_resources, free_generic_resources, resource_kind

CPUS, MEMORY = "CPUs", "memory"


class ResourceFilter:
    """Requires the task's reservations to fit into the node's unreserved resources."""

    fixed = False

    def __init__(self, wanted: Reservation) -> None:
        self._reservation = wanted
        self._max_free: Counter[str] = Counter()  # by kind, the most that any rejected node has free
        self._lacking: Counter[str] = Counter()  # by kind, the number of nodes that have too little

    def check(self, load: NodeLoad) -> bool:
        has, wanted = load.node.description.resources, self._reservation
        fits = (
            (not wanted.nano_cpus or load.nano_cpus + wanted.nano_cpus <= has.nano_cpus)
            and (not wanted.memory_bytes or load.memory + wanted.memory_bytes <= has.memory_bytes)
            and (not wanted.generic_resources or claim_generic_resources(load, wanted.generic_resources) is not None)
        )
        if not fits:
            self._record_shortage(load)
        return fits

    def explain(self, count: int, *, alone: bool) -> str:
        wishes = self._requested_amounts()
        if missing := [kind for kind in wishes if self._lacking[kind] == count]:
            return "; ".join(
                f"{kind}: wants {_format_amount(kind, wishes[kind])}, {self._describe_free(kind)}" for kind in missing
            )
        return f"no node has all of it free: {', '.join(f'{kind} {_format_amount(kind, wish)}' for kind, wish in wishes.items())}"

    def _record_shortage(self, load: NodeLoad) -> None:
        for kind, wish in self._requested_amounts().items():
            free = _free_amount(load, kind)
            self._max_free[kind] = max(self._max_free[kind], free)
            self._lacking[kind] += free < wish

    def _requested_amounts(self) -> dict[str, int]:
        """Return the nonzero reservations by resource kind."""
        generic = {
            resource_kind(one): one.discrete.value if one.discrete else 1 for one in self._reservation.generic_resources
        }
        found = {CPUS: self._reservation.nano_cpus, MEMORY: self._reservation.memory_bytes, **generic}
        return {kind: wish for kind, wish in found.items() if wish}

    def _describe_free(self, kind: str) -> str:
        return f"at most {_format_amount(kind, self._max_free[kind])} free" if self._max_free[kind] > 0 else "none free"


def _free_amount(load: NodeLoad, kind: str) -> int:
    has = load.node.description.resources
    if kind == CPUS:
        return has.nano_cpus - load.nano_cpus
    return has.memory_bytes - load.memory if kind == MEMORY else free_generic_resources(load, kind)


def _format_amount(kind: str, amount: int) -> str:
    if kind == MEMORY:
        return format_binary_size(amount, 3)
    return f"{amount / 1e9:g}" if kind == CPUS else str(amount)
