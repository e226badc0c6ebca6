"""Warns at deploy time about data that cannot move to another node with its service, or that another stack uses."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from common.compose.names import STACK_LABEL
from common.model import Node, Service, ServiceSpec
from common.model.list_index import find_entries
from common.model.shared import Mount
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.lookup import redact_if_hidden
from manager.state.slot_pins import is_pinnable, written_local_paths
from manager.store.base import StoreView


def placement_warnings(view: StoreView, services: Mapping[str, ServiceSpec]) -> Iterator[str]:
    """Yield warnings about pinned services, writable bind mounts and anonymous volumes. Single-node clusters get none."""
    nodes = [*view.all(Node)]
    if len(nodes) < 2:
        return
    if pinned := {key: reason for key, spec in services.items() if (reason := _pin_reason(spec))}:
        reasons = [*dict.fromkeys(pinned.values())]
        more = f", and {len(reasons) - 1} more" if len(reasons) > 1 else ""
        yield f"{_format_service_names(pinned)} {'is' if len(pinned) == 1 else 'are'} pinned to one node: {reasons[0]}{more}"
    yield from _bind_mount_warnings(view, services, nodes)
    if movable := [key for key, spec in services.items() if _keeps_anonymous_volumes(spec) and _can_move(spec, nodes)]:
        yield (
            f"{_format_service_names(movable)}: anonymous volumes stay on their node, so a task that has data "
            "in one runs only there. Use a named volume, which Shoal can move, replicate and back up"
        )


def _bind_mount_warnings(
    view: StoreView, services: Mapping[str, ServiceSpec], nodes: Collection[Node]
) -> Iterator[str]:
    """Warn about data in host directories, unless the file's own placement shows that the user expects it to stay on a node."""
    for key, spec in services.items():
        path = next(iter(written_local_paths(view, spec.task_template)), "")
        if not path or not is_pinnable(spec):
            continue
        advice = "Use a named volume, which Shoal can move, replicate and back up, or mount the path read-only"
        if _pin_reason(spec):
            yield f"service {key}: the writable bind mount {path} ties its data to one node. {advice}"
        elif _can_move(spec, nodes):
            yield (
                f"service {key}: the writable bind mount {path} pins it to one node. {advice}. If all nodes "
                f"share the path, run `shoal swarm update --shared-paths {path}`"
            )


def foreign_volume_warnings(view: StoreView, stack: str, services: Mapping[str, ServiceSpec]) -> Iterable[str]:
    """Warn about each volume that another stack mounts too, except for external volumes that this stack only reads."""
    warnings: dict[str, str] = {}
    for key, spec in services.items():
        for mount in _mounts(spec):
            if (
                mount.type != "volume"
                or mount.anonymous
                or "{{" in mount.source
                or (mount.external and mount.read_only)
            ):
                continue
            if mount.source not in warnings and (owner := _describe_other_stack(view, stack, mount.source)):
                access = "reads" if mount.read_only else "writes to"
                warnings[mount.source] = (
                    f"service {key} {access} volume {mount.source}, which {owner} uses too. For separate data, give the "
                    "volume another `name`, or none"
                )
    return warnings.values()


def _describe_other_stack(view: StoreView, stack: str, volume: str) -> str:
    """Name the other stack that has mounted the volume longest, or return "". A stack that only borrows it does not count."""
    for service in view.find(Service, "volume", volume):
        other = service.spec.labels.get(STACK_LABEL, stack)
        if other == stack or service.pending_delete:
            continue
        if any(not mount.external for mount in find_entries(_mounts(service.spec), _mount_source, volume)):
            return redact_if_hidden(view, service, f"stack {other}")
    return ""


def _mount_source(mount: Mount) -> str:
    return mount.source


def _mounts(spec: ServiceSpec) -> Sequence[Mount]:
    container = spec.task_template.container_spec
    return container.mounts if container else ()


def _format_service_names(services: Collection[str]) -> str:
    return f"service{'s' if len(services) > 1 else ''} {', '.join(services)}"


def _pin_reason(spec: ServiceSpec) -> str:
    placement = spec.task_template.placement
    return placement.pinned.reason if placement and placement.pinned else ""


def _keeps_anonymous_volumes(spec: ServiceSpec) -> bool:
    return is_pinnable(spec) and any(mount.anonymous for mount in _mounts(spec))


def _can_move(spec: ServiceSpec, nodes: Iterable[Node]) -> bool:
    return spec.mode.global_ is None and sum(node_satisfies_placement(node, spec.task_template) for node in nodes) > 1
