"""Implements `shoal down --rmi`, which removes a project's images from the node that the client is connected to."""

from __future__ import annotations

from collections.abc import Iterable

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import image_api_path
from cli.compose.find import ComposeProjectOptions, ProjectLoader
from cli.escape import echo
from cli.names.services import compose_service_name
from cli.stack.checkout.shared_images import built_image_name
from cli.stack.checkout.variables import with_stored_variables
from cli.stack.deployed.node import DeployTargetNode
from common.compose.names import STACK_LABEL
from common.text.image_reference import parse_reference


def list_project_images(client: DaemonClient, options: ComposeProjectOptions, *, only_unnamed: bool) -> list[str]:
    """Return the images' tags from the file, and the references that the deployed services use. Raises CliError.

    With `only_unnamed`, include only the services that have `build` but no `image`.
    """
    from cli.stack.build.images import gets_compose_tags, target_image_name  # a plain `down` needs no build client

    project = with_stored_variables(client, ProjectLoader(options).for_selection(with_images=True)).load()
    node = DeployTargetNode(client)
    tags = {
        name: target_image_name(node, project, name) if service.get("build") else str(service["image"])
        for name, service in project.compose["services"].items()
        if (not only_unnamed if service.get("image") else service.get("build"))
    }
    if project.compose.preview_group:  # other stacks may need the images that it only pulled
        tags = {name: tag for name, tag in tags.items() if project.compose["services"][name].get("build")}
    deployed = [
        parse_reference(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])
        for service in client.get("/services", filters={"label": [f"{STACK_LABEL}={project.name}"]})
        if compose_service_name(service) in tags
    ]
    pinned = [(image._replace(tag="") if image.digest else image).familiar_reference for image in deployed]
    built = [name for name in tags if project.compose["services"][name].get("build")]
    compose_tags = [built_image_name(project, name) for name in built if gets_compose_tags(node, project)]
    return [*dict.fromkeys([*compose_tags, *tags.values(), *pinned])]


def remove_project_images(client: DaemonClient, stack: str, images: Iterable[str]) -> None:
    """Remove the images that the node has, except those that other containers use. Raises CliError."""
    for image in images:
        try:
            client.delete(image_api_path(image))
        except ApiError as error:
            if error.status == 409:
                echo(f"WARNING: keeping image {image}: {error.reason}", err=True)
            elif error.status != 404:
                raise CliError(f"removed stack {stack}, but cannot remove image {image}: {error.reason}") from None
        else:
            echo(f"image {image}  removed", err=True)
