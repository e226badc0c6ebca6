"""Turns a loaded project into a deployment, for `shoal up` and for the commits of followed repositories."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from cli.show.status_area import StatusLines
from cli.stack.build.flags import BuildFlags
from cli.stack.commit.request import DeploymentBody, build_deployment
from cli.stack.deployed.node import DeployTargetNode


def build_images_and_deployment(
    node: DeployTargetNode, project: ComposeProject, lines: StatusLines, flags: BuildFlags
) -> DeploymentBody:
    """Build the images whose inputs have changed, and return the request body that deploys them. Raises CliError."""
    if not any(service.get("build") for service in project.compose["services"].values()):
        return build_deployment(node, project, {})  # importing the build client is slow
    from cli.stack.build.image_sources import prepare_project_images

    images = prepare_project_images(node, project, lines, flags)
    return {**build_deployment(node, project, images.built), "BuildInputs": images.build_inputs}
