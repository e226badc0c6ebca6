"""Builds a service's deployed code again on its current base images, for `shoal service upgrade`. It deploys nothing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.show.status_area import StatusLines
from cli.stack.build.config import plan_builds
from cli.stack.build.images import build_project_images, target_image_name
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.platforms import BuildPlatforms
from cli.stack.checkout.shared_images import find_image_building_services
from cli.stack.deployed.deployed_images import DeployedImage, fetch_revisions, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode

if TYPE_CHECKING:
    from common.responses.stacks import RevisionJson


def rebuild_on_current_bases(
    node: DeployTargetNode, project: ComposeProject, lines: StatusLines, key: str, digest: str
) -> str:
    """Return the digest that replaces `digest`. Raises CliError unless the project has the files and settings of that image."""
    if key not in project.compose["services"]:
        raise CliError(f"the compose files do not define service {key}: pass the files and profiles of its deploy")
    project = project._replace(only=[key], pulls_always=True, is_upgrade=True)
    builder = find_image_building_services(project).get(key, key)
    builds = plan_builds(project)
    inputs = BuildInputs(project, builds)
    revisions = fetch_revisions(node.client, project.name)

    deployed = _find_build(revisions, builder, digest)
    is_same_build = (
        builder in builds
        and deployed.name == target_image_name(node, project, builder)
        and inputs.matches(builder, deployed.build_inputs)
        and not BuildPlatforms(node, project, builds).needs_other_image(builder)
    )
    if not is_same_build:
        raise CliError(_explain_other_build(project, key, deployed))

    others = {name: read_deployed_image(revisions[-1], name) for name in builds if name != builder}
    unchanged = {name: image.pin for name, image in others.items() if image.digest}
    _, rebuilt = build_project_images(node, project, lines, inputs, unchanged)[builder]
    return rebuilt


def _find_build(revisions: Sequence[RevisionJson], builder: str, digest: str) -> DeployedImage:
    images = (read_deployed_image(revision, builder) for revision in reversed(revisions))
    return next((image for image in images if image.digest == digest), DeployedImage())


def _explain_other_build(project: ComposeProject, key: str, deployed: DeployedImage) -> str:
    problem = (
        f"service {key} was built from other files or build settings, so a rebuild would change more than its base"
    )
    if project.is_followed:
        return f"{problem}: deploy the pending changes with `shoal stack sync {project.name}`, and upgrade again"
    code = f"commit {deployed.clean_commit[:12]}" if deployed.clean_commit else "the deployed code"
    return f"{problem}: check out {code}, or deploy these files with `shoal up --build --pull always --no-deps {key}`"
