"""Reports the facts from which a client chooses the platforms of a stack's builds (cli/stack/build/platform_choice.py)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import timedelta

from aiohttp import web

from common.api import http
from common.auth import caller
from common.errors import InvalidArgument
from common.model import Node, Service, Stack, Task, VolumePlacement
from common.model.shared import Platform
from common.responses.builds import BuildPlatformsJson, NodePlatformJson, ServicePlatformJson
from manager.api.base import Endpoints
from manager.scheduling.scheduler.eligibility import TaskGroup
from manager.stacks.revisions import find_stack
from manager.state.constraints import format_platform, parse_constraint
from manager.state.scoped_view import caller_owns_name
from manager.state.services.rerun_facts import service_key
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.volumes import find_volume_placement, pinned_volume_names, volumes_for_mount_source
from manager.store.base import StoreView
from manager.validation.confinement import check_stack_access

PATH = "/shoal/v1/cluster/stacks/{name}/platforms"
BRIEF_OUTAGE = timedelta(minutes=5)  # long enough for a reboot


class BuildPlatformsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.describe_platforms)]

    async def describe_platforms(self, request: web.Request) -> web.Response:
        """Describe the stack's services, and the nodes. Each node lists the values of `constraint` that it does not satisfy.

        Each `volume` has the form SERVICE=VOLUME, and names a volume that the service is about to mount.
        """
        name = request.match_info["name"]
        check_stack_access(name, caller.current_caller())
        await self._context.store.barrier()
        view = self._context.store.view()  # a deploy user's view has no volume placements

        constraints = request.query.getall("constraint", [])
        nodes = (node for node in view.all(Node) if node.description.platform.architecture)
        stack = find_stack(view, name)
        services = {service_key(service): service for service in view.find(Service, "stack", name)}
        volumes = _find_requested_volumes(view, request.query.getall("volume", []))
        response: BuildPlatformsJson = {
            "Nodes": [_describe_node(view, node, constraints) for node in nodes],
            "Services": {
                key: _describe_service(view, stack, services.get(key), volumes.get(key, []))
                for key in [*services, *volumes.keys() - services.keys()]
            },
        }
        return http.json_response(response)


def _describe_node(view: StoreView, node: Node, constraints: Sequence[str]) -> NodePlatformJson:
    # Any change to a node that is down restarts the period, which only delays a change of platform.
    is_lost = node.status.state != "ready" and view.now - node.updated_at > BRIEF_OUTAGE
    return {
        "ID": node.id,
        "Platform": format_platform(node.description.platform),
        "Availability": node.spec.availability,
        "IsLost": is_lost,
        "Unmet": [*_list_unmet_constraints(node, constraints)],
    }


def _list_unmet_constraints(node: Node, constraints: Sequence[str]) -> Iterator[str]:
    for text in constraints:
        with suppress(InvalidArgument):  # the deploy reports it with its line
            if not parse_constraint(text).allows(node):
                yield text


def _find_requested_volumes(view: StoreView, mounts: Sequence[str]) -> dict[str, list[VolumePlacement]]:
    """Return the caller's volumes that have data, by service."""
    volumes: dict[str, list[VolumePlacement]] = {}
    for text in mounts:
        key, _, source = text.partition("=")
        for name in sorted(volumes_for_mount_source(view, source)):
            placement = find_volume_placement(view, name)
            if placement is None or placement.released or placement.pending_removal:
                continue
            if caller_owns_name(view, caller.current_caller(), name):
                volumes.setdefault(key, []).append(placement)
    return volumes


def _describe_volumes(view: StoreView, volumes: Sequence[VolumePlacement]) -> ServicePlatformJson:
    """Describe a service that has nothing but these volumes."""
    return {
        "Platform": "",
        "ImagePlatform": "",
        "DeclaredPlatform": "",
        "VolumePlatform": _find_common_platform(view, (volume.primary for volume in volumes)),
        "Holders": sorted({*_list_volume_holders(view, volumes)}),
        "VolumeNodes": max((1 + len(volume.replicas) for volume in volumes), default=0),
    }


def _describe_service(
    view: StoreView, stack: Stack | None, service: Service | None, requested: Sequence[VolumePlacement]
) -> ServicePlatformJson:
    if service is None:
        return _describe_volumes(view, requested)

    key = service_key(service)
    revision = stack.revisions[-1] if stack and stack.revisions else None
    image = revision.images.get(key) if revision else None
    declaration = revision.project.get("services", {}).get(key, {}) if revision else {}

    tasks = view.find(Task, "service", service.id)
    volumes = _describe_volumes(view, [*requested, *_find_volumes(view, service, tasks)])
    return volumes | {
        "Platform": _find_service_platform(view, service, tasks),
        "ImagePlatform": _format_only_platform(image.platforms if image else ()),
        "DeclaredPlatform": str(declaration.get("platform") or ""),
        "Holders": sorted({*_list_task_holders(view, service, tasks), *volumes["Holders"]}),
    }


def _format_only_platform(platforms: Sequence[Platform]) -> str:
    """Return "" unless the list names exactly one architecture."""
    if len(platforms) != 1 or not platforms[0].architecture:
        return ""
    return format_platform(platforms[0])


def _find_service_platform(view: StoreView, service: Service, tasks: Sequence[Task]) -> str:
    """Return the platform of the service's image or, if that has several, the only one on which it runs. Return "" if unknown."""
    placement = service.spec.task_template.placement
    if platform := _format_only_platform(placement.platforms if placement else ()):
        return platform
    return _find_common_platform(view, (task.node_id for task in tasks if should_task_run(task)))


def _find_common_platform(view: StoreView, node_ids: Iterable[str]) -> str:
    nodes = filter(None, (view.get(Node, id) for id in node_ids))
    platforms = {format_platform(node.description.platform) for node in nodes}
    return platforms.pop() if len(platforms) == 1 else ""


def _find_volumes(view: StoreView, service: Service, tasks: Sequence[Task]) -> list[VolumePlacement]:
    names = {name for task in tasks for name in pinned_volume_names(view, service, task, service.spec.task_template)}
    return [placement for name in sorted(names) if (placement := find_volume_placement(view, name))]


def _list_task_holders(view: StoreView, service: Service, tasks: Sequence[Task]) -> Iterator[str]:
    """Yield the nodes that still run one of the tasks, and those that a task cannot leave, as with a host path."""
    for task in tasks:
        node = view.get(Node, task.node_id)
        if node and node.status.state == "ready" and not task.status.state.terminal:
            yield node.id

    template = service.spec.task_template
    for task in {task.slot: task for task in tasks}.values():
        if pin := TaskGroup(view, task, template).affinity.required:
            yield pin.node_id


def _list_volume_holders(view: StoreView, volumes: Sequence[VolumePlacement]) -> Iterator[str]:
    """Omit drained nodes, whose volumes move as soon as another node can run the service."""
    for volume in volumes:
        nodes = filter(None, (view.get(Node, id) for id in (volume.primary, *volume.replicas)))
        yield from (node.id for node in nodes if node.spec.availability != "drain")
