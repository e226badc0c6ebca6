"""Chooses the image plan for `shoal up` and for the commits of followed repositories."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from cli.show.status_area import StatusLines
from cli.stack.build.flags import BuildFlags
from cli.stack.build.plan import ImagePlan
from cli.stack.deployed.node import DeployTargetNode


def plan_images(node: DeployTargetNode, project: ComposeProject, lines: StatusLines, flags: BuildFlags) -> ImagePlan:
    """Return the plan of `shoal up`, which builds the images whose inputs have changed."""
    if not any(service.get("build") for service in project.compose["services"].values()):
        return ImagePlan()  # importing the build client is slow
    from cli.stack.build.image_sources import ChangedImagePlan

    return ChangedImagePlan(node, project, lines, flags)
