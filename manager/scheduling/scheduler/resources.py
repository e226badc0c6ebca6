"""Filters nodes by a task's reservations of CPU, memory and generic resources, and assigns the generic resources."""

from __future__ import annotations

from collections import Counter

from common.model import TaskSpec
from common.model.service import Reservation
from common.model.shared import DiscreteGenericResource, GenericResource
from common.text.sizes import format_binary_size
from manager.scheduling.scheduler.devices import choose_gpus, device_requests
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad, task_reservation

CPUS, MEMORY = "CPUs", "memory"


class ResourceFilter:
    """Requires the task's reservations to fit into the node's unreserved resources."""

    obstacle = Obstacle.CAPACITY
    fixed = False

    def __init__(self, reservation: Reservation) -> None:
        self._reservation = reservation
        self._generic_amounts = _generic_amounts(reservation)
        self._max_free: Counter[str] = Counter()  # by kind, the most that any rejected node has free
        self._lacking: Counter[str] = Counter()  # by kind, the number of nodes that have too little

    def accepts_node(self, load: NodeLoad) -> bool:
        capacity, needed = load.node.description.resources, self._reservation
        fits = (
            (not needed.nano_cpus or load.nano_cpus + needed.nano_cpus <= capacity.nano_cpus)
            and (not needed.memory_bytes or load.memory + needed.memory_bytes <= capacity.memory_bytes)
            and (not needed.generic_resources or self._has_generic_resources(load))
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

    def _has_generic_resources(self, load: NodeLoad) -> bool:
        return all(_count_free_generic(load, kind) >= count for kind, count in self._generic_amounts.items())

    def _record_shortage(self, load: NodeLoad) -> None:
        for kind, amount in self._requested_amounts().items():
            free = _free_amount(load, kind)
            self._max_free[kind] = max(self._max_free[kind], free)
            self._lacking[kind] += free < amount

    def _requested_amounts(self) -> dict[str, int]:
        amounts = {CPUS: self._reservation.nano_cpus, MEMORY: self._reservation.memory_bytes, **self._generic_amounts}
        return {kind: amount for kind, amount in amounts.items() if amount}

    def _describe_free(self, kind: str) -> str:
        return (
            f"at most {_format_amount(kind, self._max_free[kind])} available"
            if self._max_free[kind] > 0
            else "none available"
        )


def claim_generic_resources(load: NodeLoad, spec: TaskSpec) -> tuple[GenericResource, ...]:
    """Return the generic resources and GPUs to assign to a task on a node that has passed the filters."""
    if not (task_reservation(spec).generic_resources or device_requests(spec)):  # true for nearly every task
        return ()
    claimed: list[GenericResource] = []
    for kind, count in _generic_amounts(task_reservation(spec)).items():
        discrete = GenericResource(discrete=DiscreteGenericResource(kind=kind, value=count))
        claimed += _free_named_resources(load, kind)[:count] or [discrete]
    return tuple(dict.fromkeys((*claimed, *choose_gpus(load, spec))))


def _generic_amounts(reservation: Reservation) -> Counter[str]:
    """Return the requested amount of each kind. A named resource requests any one resource of its kind."""
    amounts: Counter[str] = Counter()
    for resource in reservation.generic_resources:
        amounts[resource.kind] += resource.discrete.value if resource.discrete else 1
    return amounts


def _free_named_resources(load: NodeLoad, kind: str) -> list[GenericResource]:
    offers = load.node.description.resources.generic_resources
    return [offer for offer in offers if offer.named and offer.kind == kind and not load.named[kind, offer.named.value]]


def _count_free_generic(load: NodeLoad, kind: str) -> int:
    """Return the unreserved amount. A node offers each kind either by name or as a count, never both."""
    offers = load.node.description.resources.generic_resources
    discrete = sum(offer.discrete.value for offer in offers if offer.discrete and offer.kind == kind)
    return len(_free_named_resources(load, kind)) or discrete - load.discrete[kind]


def _free_amount(load: NodeLoad, kind: str) -> int:
    capacity = load.node.description.resources
    if kind == CPUS:
        return capacity.nano_cpus - load.nano_cpus
    return capacity.memory_bytes - load.memory if kind == MEMORY else _count_free_generic(load, kind)


def _format_amount(kind: str, amount: int) -> str:
    if kind == MEMORY:
        return format_binary_size(amount, 3)
    return f"{amount / 1e9:g}" if kind == CPUS else str(amount)
