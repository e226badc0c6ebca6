"""Records and finds the images that a checkout has built on a remote cluster without deploying them.

All checkouts push to the same tag, so the tag does not show whose code it holds. A build belongs to the checkout that made it, and to
every checkout with the same build inputs, such as the next job of a CI pipeline.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from cli.api.errors import ApiError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject
from cli.names.older_managers import is_older_manager_error
from cli.stack.build.images import target_image_name
from cli.stack.build.inputs import BuildInputs
from cli.stack.checkout.user import deploying_user
from cli.stack.deployed.deployed_images import Image, find_release_time, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode

if TYPE_CHECKING:
    from common.responses.builds import ImageBuildJson, ImageBuildsJson
    from common.responses.stacks import RevisionJson


class ServiceBuilds(NamedTuple):
    """Describes the builds of one service's tag.

    `own` is the newest one that this checkout is allowed to use. `is_latest_foreign` means that the tag holds another checkout's.
    """

    own: Image | None
    is_latest_foreign: bool


def record_builds(
    node: DeployTargetNode, project: ComposeProject, inputs: BuildInputs, built: Mapping[str, Image]
) -> None:
    if not built or not _has_records(node, project):
        return
    for name, (image, digest) in built.items():
        body = {"Checkout": _identify_checkout(project), "Inputs": inputs.create_record(name)}
        try:
            node.client.post(stack_api_path(project.name, "images"), body, image=f"{image}@{digest}")
        except ApiError as error:
            if not is_older_manager_error(error):
                raise


class BuildRecords:
    """Reads the records for one command. `revisions` is the stack's history."""

    def __init__(
        self,
        node: DeployTargetNode,
        project: ComposeProject,
        inputs: BuildInputs,
        revisions: Sequence[RevisionJson],
    ) -> None:
        self._node = node
        self._project = project
        self._inputs = inputs
        self._revisions = revisions

    def find(self, name: str) -> ServiceBuilds | None:
        """Return None if builds are not recorded. The tag's newest image then counts as this checkout's, as in Compose."""
        if not _has_records(self._node, self._project):
            return None
        image = target_image_name(self._node, self._project, name)
        try:
            response: ImageBuildsJson = self._node.client.get(stack_api_path(self._project.name, "images"), image=image)
        except ApiError as error:
            if not is_older_manager_error(error):
                raise
            return None

        latest = response["Latest"]
        if response["Published"]:
            return ServiceBuilds((image, latest), is_latest_foreign=False)

        builds = response["Builds"]
        own = [build["Digest"] for build in builds if self._is_own(name, build, latest)]
        released = [read_deployed_image(revision, name).digest for revision in self._revisions]
        foreign = {build["Digest"] for build in builds} - {*own, *released}
        return ServiceBuilds((image, own[0]) if own else None, is_latest_foreign=latest in foreign)

    def has_deployed_inputs(self, name: str) -> bool:
        """Return whether the service's deployed image was built from the files that this checkout has."""
        recorded = read_deployed_image(self._revisions[-1], name).build_inputs if self._revisions else ""
        return bool(recorded) and self._inputs.matches(name, recorded)

    def _is_own(self, name: str, build: ImageBuildJson, latest: str) -> bool:
        """Return whether the build belongs to this checkout, and no later release has superseded it."""
        released_at = find_release_time(self._revisions, name)
        built_at = datetime.fromisoformat(build["At"])
        is_current = built_at > released_at if released_at else build["Digest"] == latest

        if is_current and build["Checkout"] == _identify_checkout(self._project):
            return True
        has_same_inputs = bool(build["Inputs"]) and self._inputs.matches(name, build["Inputs"])
        return has_same_inputs and (is_current or not self.has_deployed_inputs(name))


def _has_records(node: DeployTargetNode, project: ComposeProject) -> bool:
    return bool(node.registry) and not project.is_followed and node.is_remote_for(project.compose)


def _identify_checkout(project: ComposeProject) -> str:
    return hashlib.sha256(ascii((deploying_user(), project.files.directory)).encode()).hexdigest()
