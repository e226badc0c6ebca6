"""Starts the dependencies of a one-off command. The managers hold the command back until they are ready."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from cli.names.actions import request_start
from cli.names.services import Service
from cli.stack.build.existing_images import ChosenImages
from cli.stack.checkout.shared_images import find_required_builders, normalize_image_name
from cli.stack.checks.database_ports import confirm_new_database_ports
from cli.stack.checks.deploy_checks import confirm_project_origin
from cli.stack.commit.plan import print_plan_notes
from cli.stack.commit.request import build_deployment, send_deployment
from cli.stack.deployed.node import DeployTargetNode
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name


def start_dependencies(node: DeployTargetNode, project: ComposeProject, chosen: ChosenImages) -> None:
    """Deploy the selected services. On a remote cluster, a deployed one is only started, unless this checkout has built its image."""
    kept = _find_kept_services(node, project, chosen) if node.is_remote_for(project.compose) else {}
    if changed := [name for name in project.only if name not in kept]:
        project = project._replace(only=changed)
        confirm_project_origin(node, project)
        confirm_new_database_ports(node.client, project, yes=False)
        print_plan_notes(send_deployment(node, project, build_deployment(node, project, chosen.images)))
    if kept:
        request_start(node.client, [*kept.values()])


def _find_kept_services(node: DeployTargetNode, project: ComposeProject, chosen: ChosenImages) -> dict[str, Service]:
    keys = {cluster_service_name(project.name, key): key for key in project.only}
    kept = {}
    for service in node.client.get("/services", filters={"label": [f"{STACK_LABEL}={project.name}"]}):
        key = keys.get(service["Spec"]["Name"])
        if key and _list_own_builds(project, key, chosen) <= _list_used_images(service):
            kept[key] = service
    return kept


def _list_own_builds(project: ComposeProject, key: str, chosen: ChosenImages) -> set[str]:
    """Return this checkout's builds that the service would run or mount. One that was rolled back is no longer in `images`."""
    builders = find_required_builders(project._replace(only=[key]))
    builds = (chosen.own[name] for name in builders if chosen.own.get(name) == chosen.images.get(name, ()))
    return {normalize_image_name(f"{image}@{digest}" if digest else image) for image, digest in builds}


def _list_used_images(service: Service) -> set[str]:
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    mounted = (mount["Source"] for mount in container.get("Mounts") or () if mount.get("Type") == "image")
    return {normalize_image_name(image) for image in (container["Image"], *mounted)}
