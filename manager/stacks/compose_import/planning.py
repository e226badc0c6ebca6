"""Stops a first deploy that would leave Compose's data behind, and plans the transaction that begins an import."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from common.auth import caller
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.errors import Conflict, Forbidden, InvalidArgument
from common.ids import random_object_id
from common.model import Deployment, Node, PinnedImage, Service, Volume
from common.model.compose_import import (
    IMPORTED,
    PREPARING,
    SHOAL_ENGINE,
    ComposeContainer,
    ComposeImport,
    FoundComposeProject,
)
from common.projectfiles.deployed import DeployedPaths
from common.specs.project_mounts import mounted_images
from manager.stacks.compose_import.checks import find_obstacles, has_data, has_same_image_name
from manager.stacks.compose_import.differences import find_differences
from manager.stacks.compose_import.mounts import MountMatcher, container_spec_of
from manager.stacks.compose_import.networks import find_network_obstacles, find_route_obstacles
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.plans.volumes import stack_volume_names
from manager.stacks.revisions import find_stack
from manager.stacks.services.services import VolumeMismatch
from manager.state.lookup import node_name, require_object, summarize_names
from manager.state.overlay_view import UncommittedChangesView
from manager.state.stacks.compose_imports import find_import, store_import
from manager.state.vault import Vault
from manager.state.volumes.volume_lineage import find_reported_copies
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject, StoreView
from manager.validation.normalization import uses_traefik_labels
from manager.validation.operations import check_not_being_imported


def check_nothing_left_behind(view: StoreView, prepared: PreparedDeployment) -> None:
    """Raise Conflict, with the user's choices, if a deploy without an import would hide or duplicate a Compose project."""
    name = prepared.name
    for project in _list_possible_projects(view, prepared):
        if project.engine == SHOAL_ENGINE:
            raise Conflict(
                f"project {name} has containers that `docker compose` created on {_locate(view, project)}. Run "
                "`shoal up --import` to replace them and keep their data, or remove them with `docker compose down`"
            )
        if prepared.deployment.import_choice != ASK_ABOUT_IMPORT:
            continue
        if missing := _find_missing_data(view, prepared, project):
            problem = (
                f"would start without the data that {_locate(view, project)} has for it ({summarize_names(missing)})"
            )
        elif project.is_incomplete and not _was_imported(view, name):
            raise Conflict(
                f"cannot check whether {_locate(view, project)} has data for project {name}: {project.obstacles[0]}. "
                "To deploy without any such data, run `shoal up --start-empty`"
            )
        elif project.is_running:
            problem = f"is already running in {_locate(view, project)}"
        else:
            continue
        message = (
            f"project {name} {problem}. Run `shoal up --import` to copy the data and replace Docker's containers, or "
            "`shoal up --start-empty` to start without it. Docker's data stays in both cases"
        )
        if project.obstacles and not project.containers:  # a stopped Docker's volumes are only known by name
            message += ". A Swarm stack cannot be imported: copy its volumes as in docs/guides/from-docker.md"
        raise Conflict(message)


def describe_possible_projects(view: StoreView, prepared: PreparedDeployment) -> Iterator[str]:
    """Yield notes about projects that do not stop a first deploy. A checkout's directory can have any name."""
    if prepared.deployment.import_choice != ASK_ABOUT_IMPORT:
        return
    for project in prepared.deployment.compose_projects:
        node = view.get(Node, project.node_id)
        if node and _has_returned_to_compose(view, prepared.name, project):
            yield (
                f"WARNING: project {prepared.name} has returned to {_locate(view, project)} since its import, so the "
                f"stack's volumes may be outdated. To import it again, remove them with `shoal down -v -p {prepared.name}` first"
            )
    if len(prepared.services) == 1 and not prepared.deployment.project.get("volumes"):
        return  # unrelated projects often have one service of the same name, and this one declares no data
    for name, services in prepared.deployment.other_projects.items():
        if {*services} == prepared.services.keys() and not _was_imported(view, name):
            yield (
                f"WARNING: Docker's project {name} has the same services, and this stack starts without its data. To "
                f"import it, add `name: {name}` to the compose file, and run `shoal up --import`"
            )


def _list_possible_projects(view: StoreView, prepared: PreparedDeployment) -> Iterator[FoundComposeProject]:
    """Skip the unreachable nodes that have reported no Docker."""
    for project in prepared.deployment.compose_projects:
        node = view.get(Node, project.node_id)
        if node and (node.description.has_docker or not project.is_unreachable):
            yield project


def _was_imported(view: StoreView, name: str) -> bool:
    earlier = find_import(view, name)
    return earlier is not None and earlier.state == IMPORTED


def _has_returned_to_compose(view: StoreView, name: str, project: FoundComposeProject) -> bool:
    """Return whether the user has removed the fence of the project's import, and Docker still has data."""
    earlier = find_import(view, name)
    if earlier is None or earlier.state != IMPORTED or earlier.node_id != project.node_id:
        return False
    was_fenced = bool(earlier.fenced_networks or earlier.placeholders)
    return was_fenced and project.has_fence is False and bool(project.containers or project.volumes)


def _find_missing_data(view: StoreView, prepared: PreparedDeployment, project: FoundComposeProject) -> list[str]:
    if _was_imported(view, prepared.name):
        return []
    mounts = MountMatcher(prepared, project)
    volumes = mounts.volumes.values()
    named = [volume.name for volume in volumes if not volume.service]
    if named and all(_has_volume(view, name) and not _is_being_removed(view, name) for name in named):
        return []  # the stack has been deployed before
    return sorted({volume.title for volume in volumes} | mounts.lost)


def without_imported_ports(owners: Mapping[str, str], deployment: Deployment, node_id: str) -> dict[str, str]:
    """Drop the node's ports that the import frees."""
    projects = (project for project in deployment.compose_projects if project.node_id == node_id)
    freed = {port for project in projects for each in project.containers for port in each.published_ports}
    return {port: owner for port, owner in owners.items() if port not in freed}


def plan_import(
    view: StoreView, prepared: PreparedDeployment, vault: Vault, *, is_dry_run: bool = False
) -> PlannedDeploy:
    """Plan a deploy whose services stay stopped and unpublished, with the record of their import. Raises ShoalError."""
    project = _select_project(view, prepared)
    node = require_object(view, Node, project.node_id)
    mounts = MountMatcher(prepared, project)
    specs = {key: replace(spec, traefik=uses_traefik_labels(view, spec)) for key, spec in prepared.services.items()}
    obstacles = [
        *find_obstacles(prepared, project, node),
        *mounts.obstacles,
        *find_network_obstacles(view, prepared, specs, project),
    ]
    differences = find_differences(view, prepared, specs, project, mounts)
    accepted = {*prepared.deployment.accepted_differences}
    unaccepted = [each.text for each in differences if each.needs_acceptance and each.text not in accepted]
    if unaccepted and not (obstacles or is_dry_run):
        obstacles = [*unaccepted, "to accept these differences, run `shoal up --import` with a current client"]
    _check_no_obstacles(view, prepared.name, project, obstacles)
    _check_names_free(view, mounts.volumes)
    _check_no_obstacles(view, prepared.name, project, _find_distant_volumes(view, prepared, node))

    kept = _find_kept_images(prepared, project)
    planned = plan_deploy(_with_volumes(view, node, mounts.volumes), _with_kept_images(prepared, kept), vault)
    by_name = {
        change.object.spec.name: change.object for change in planned.changes if isinstance(change.object, Service)
    }
    services = {key: by_name[spec.name] for key, spec in prepared.services.items()}
    _check_no_obstacles(view, prepared.name, project, find_route_obstacles(services))
    record = _build_record(view, prepared, project, mounts, services)

    changes = [change for change in planned.changes if not isinstance(change.object, Service)]
    changes += [PutObject(_hold_service(service, key, project)) for key, service in services.items()]
    changes.append(store_import(view, replace(record, state=PREPARING, changed_at=view.now)))
    notes = [*planned.plan.notes, *_describe_limits(prepared, project, mounts)]
    notes += [each.text for each in differences if not each.needs_acceptance]
    plan = replace(planned.plan, notes=notes, compose_import=replace(record, unaccepted=unaccepted))
    return PlannedDeploy(plan, changes)


def _check_no_obstacles(view: StoreView, name: str, project: FoundComposeProject, obstacles: Iterable[str]) -> None:
    if lines := "".join(f"\n  {obstacle}" for obstacle in dict.fromkeys(obstacles)):
        raise Conflict(f"cannot import project {name} from {_locate(view, project)}:{lines}")


def _select_project(view: StoreView, prepared: PreparedDeployment) -> FoundComposeProject:
    name = prepared.name
    deployment = prepared.deployment
    if caller.current_caller().role != caller.ADMIN:
        raise Forbidden("importing a Docker Compose project requires the admin role")
    check_not_being_imported(view, name)
    if prepared.translated.errors:
        raise DeployRejected(prepared.translated.errors)
    if deployment.only or deployment.no_start:
        raise InvalidArgument("an import deploys and starts the whole project: omit Only and NoStart")
    if view.find(Service, "stack", name) or find_stack(view, name):
        raise Conflict(
            f"stack {name} already exists: omit --import to update it, or remove it with `shoal down -p {name}` first"
        )

    possible = [*_list_possible_projects(view, prepared)]
    projects = [project for project in possible if project.containers] or possible[:1]
    if not projects:
        failures = "".join(
            f"\n  cannot check {_locate(view, each)}: {summarize_names(each.obstacles)}"
            for each in deployment.compose_projects
        )
        if failures and not deployment.other_projects:
            raise Conflict(f"cannot find a Compose project named {name}: try again when all nodes respond{failures}")
        raise Conflict(
            f"no reachable node has a Compose project named {name} (Docker has: "
            f"{', '.join(deployment.other_projects) or 'none'}): set the top-level `name` in the compose file{failures}"
        )
    if len(projects) > 1:
        places = " and ".join(sorted(_locate(view, project) for project in projects))
        raise Conflict(f"project {name} exists in {places}: run `docker compose down` for the one that you do not need")
    return projects[0]


def _check_names_free(view: StoreView, names: Iterable[str]) -> None:
    for name in names:
        if _is_being_removed(view, name):
            problem = "is still being removed: try again when all nodes have confirmed that"
        elif _has_volume(view, name):
            problem = f"already exists in Shoal: to replace its data, run `shoal volume rm --cluster {name}` first"
        else:
            continue
        raise DeployRejected([VolumeMismatch("volumes", f"volume {name} {problem}")])


def _find_distant_volumes(view: StoreView, prepared: PreparedDeployment, node: Node) -> Iterator[str]:
    """Describe the volumes from an earlier stack that would keep a task from starting on the import's node."""
    for name in sorted(stack_volume_names(prepared.services.values(), prepared.name)):
        placement = find_volume_placement(view, name)
        if placement and placement.primary != node.id and not placement.pending_removal:
            yield (
                f"volume {name} already exists on another node: run `shoal volume move {name} {node_name(node)}`, or "
                f"`shoal volume rm --cluster {name}` to delete its data"
            )


def _has_volume(view: StoreView, name: str) -> bool:
    return bool(find_volume_placement(view, name) or find_reported_copies(view, name))


def _is_being_removed(view: StoreView, name: str) -> bool:
    placement = find_volume_placement(view, name)
    return bool(view.find(Volume, "name", name)) or (placement is not None and placement.pending_removal)


def _is_known_to_be_absent(view: StoreView, name: str) -> bool:
    return not _has_volume(view, name) and all(node.description.volumes is not None for node in view.all(Node))


def _with_volumes(view: StoreView, node: Node, names: Iterable[str]) -> StoreView:
    """Return a view in which the node has the imported volumes, so that external ones pass admission."""
    overlay = UncommittedChangesView(view)
    if node.description.volumes is not None:
        overlay.put(replace(node, description=replace(node.description, volumes=[*node.description.volumes, *names])))
    return overlay


def _find_kept_images(prepared: PreparedDeployment, project: FoundComposeProject) -> dict[str, ComposeContainer]:
    """Return, by compose key, the container whose image the service keeps. `docker compose up` would not pull it either."""
    unbuilt = prepared.services.keys() - {*prepared.deployment.built_services}
    candidates = (container for container in project.containers if container.service in unbuilt)
    return {each.service: each for each in candidates if has_same_image_name(each, prepared.services[each.service])}


def _with_kept_images(prepared: PreparedDeployment, kept: Mapping[str, ComposeContainer]) -> PreparedDeployment:
    deployment = prepared.deployment
    images = dict(deployment.images)
    for key, container in kept.items():
        platforms = images[key].platforms if key in images else []
        images[key] = PinnedImage(digest=container.image_digest, platforms=platforms)
    resolved = {key: time for key, time in deployment.resolved_tags.items() if key not in kept}
    return prepared._replace(deployment=replace(deployment, images=images, resolved_tags=resolved))


def _hold_service(service: Service, key: str, project: FoundComposeProject) -> Service:
    containers = (container for container in project.containers if container.service == key)
    hostnames = {f"{service.id}.{slot}": each.hostname for slot, each in enumerate(containers, 1) if has_data(each)}
    return replace(service, stopped=True, unpublished=True, import_node=project.node_id, slot_hostnames=hostnames)


def _build_record(
    view: StoreView,
    prepared: PreparedDeployment,
    project: FoundComposeProject,
    mounts: MountMatcher,
    services: Mapping[str, Service],
) -> ComposeImport:
    specs = {key: container_spec_of(service.spec) for key, service in services.items()}
    kept = {specs[key].image: container.image_id for key, container in _find_kept_images(prepared, project).items()}
    images = {image for spec in specs.values() for image in (spec.image, *mounted_images(spec.mounts))}
    volumes = stack_volume_names(prepared.services.values(), prepared.name)
    volumes |= {volume.name for volume in mounts.volumes.values() if not volume.service}
    path_of_image = {each.image: path for path, each in DeployedPaths(prepared.deployment.project).contents().items()}
    order = _rank_by_dependencies(prepared)
    containers = [
        replace(
            each,
            variables={},
            image_variables=[],
            settings={},
            image_settings=[],
            volumes=[],
            start_order=order.get(each.service, 0),
        )
        for each in project.containers
    ]
    return ComposeImport(
        id=random_object_id(),
        stack=prepared.name,
        node_id=project.node_id,
        node_name=node_name(require_object(view, Node, project.node_id)),
        engine=project.engine,
        containers=containers,
        services={key: service.id for key, service in services.items()},
        volumes=[*mounts.volumes.values()],
        kept_images=kept,
        pulled_images=sorted(images - kept.keys()),
        fenced_networks=project.private_networks,
        placeholders=_list_placeholder_names(prepared.name, project),
        read_only_paths=mounts.read_only_paths,
        checkout_paths={source: path_of_image.get(image, "") for source, image in mounts.read_only_paths.items()},
        new_volumes=sorted(name for name in volumes if _is_known_to_be_absent(view, name)),
    )


def _list_placeholder_names(stack: str, project: FoundComposeProject) -> list[str]:
    """Include the names that a current Compose would give to the containers of Compose 1."""
    names = set(project.containers_without_fence)
    for container in project.containers:
        number = container.name.removeprefix(f"{stack}_{container.service}_")
        if container.name in names and number.isdecimal():
            names.add(f"{stack}-{container.service}-{number}")
    return sorted(names)


def _rank_by_dependencies(prepared: PreparedDeployment) -> dict[str, int]:
    """Give each service a higher number than its dependencies. The members of a cycle are left out."""
    waiting = {key: {each.service for each in spec.depends_on} for key, spec in prepared.services.items()}
    ranks: dict[str, int] = {}
    while ready := [key for key, dependencies in waiting.items() if waiting.keys().isdisjoint(dependencies)]:
        ranks |= dict.fromkeys(ready, len(ranks))
        for key in ready:
            del waiting[key]
    return ranks


def _describe_limits(prepared: PreparedDeployment, project: FoundComposeProject, mounts: MountMatcher) -> Iterator[str]:
    for name in sorted(mounts.used_in_place):
        yield f"{name} is not copied: the stack uses it in place"
    copied = {source for volume in mounts.volumes.values() for source in volume.sources.values()}
    for old in project.volumes:
        if old.source not in copied and f"volume {old.volume}" not in mounts.used_in_place:
            yield f"volume {old.volume} is not copied, because no service of this deploy mounts it"
    for key in sorted({container.service for container in project.containers if has_data(container)}):
        if key not in prepared.services:
            yield f"service {key} is not part of this deploy, so its own data is not copied"
        elif key in prepared.deployment.built_services:
            yield f"service {key} has data, and runs the image that is built from this checkout"


def _locate(view: StoreView, project: FoundComposeProject) -> str:
    return f"{project.engine} on node {node_name(require_object(view, Node, project.node_id))}"
