"""Warns at deploy time about data that cannot move to another node with its service."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from common.model import Node, ServiceSpec
from common.model.shared import Mount
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.volumes.slot_pins import is_pinnable
from manager.store.base import StoreView


def placement_warnings(view: StoreView, services: Mapping[str, ServiceSpec]) -> Iterator[str]:
    """Yield warnings about pinned services and anonymous volumes. Single-node clusters get none."""
    nodes = [*view.all(Node)]
    if len(nodes) < 2:
        return
    if pinned := {key: reason for key, spec in services.items() if (reason := _pin_reason(spec))}:
        reasons = [*dict.fromkeys(pinned.values())]
        more = f", and {len(reasons) - 1} more" if len(reasons) > 1 else ""
        yield f"{_format_service_names(pinned)} {'is' if len(pinned) == 1 else 'are'} pinned to one node: {reasons[0]}{more}"
    if movable := [key for key, spec in services.items() if _keeps_anonymous_volumes(spec) and _can_move(spec, nodes)]:
        yield (
            f"{_format_service_names(movable)}: anonymous volumes stay on their node, so a task that has data "
            "in one runs only there. Use a named volume, which Shoal can move, replicate and back up"
        )


def _mounts(spec: ServiceSpec) -> Sequence[Mount]:
    container = spec.task_template.container_spec
    return container.mounts if container else ()


def _format_service_names(services: Collection[str]) -> str:
    return f"service{'s' if len(services) > 1 else ''} {', '.join(services)}"


def _pin_reason(spec: ServiceSpec) -> str:
    placement = spec.task_template.placement
    return placement.pinned.reason if placement and placement.pinned and not placement.pinned.optional else ""


def _keeps_anonymous_volumes(spec: ServiceSpec) -> bool:
    return is_pinnable(spec) and any(mount.anonymous for mount in _mounts(spec))


def _can_move(spec: ServiceSpec, nodes: Iterable[Node]) -> bool:
    return spec.mode.global_ is None and sum(node_satisfies_placement(node, spec.task_template) for node in nodes) > 1
