"""Records and finds the images that a checkout has built on a remote cluster without deploying them.

All checkouts push to the same tag, and so do the stacks of a file with `image`, so the tag does not show whose code it holds. A build
belongs to the checkout and stack that made it, and to every checkout with the same build inputs, such as the next job of a CI pipeline.
The managers record the builds of deploys (manager/stacks/checkouts/deployed_builds.py), which only --no-build can pass on to another stack.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from cli.api.errors import ApiError
from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject
from cli.stack.build.images import target_image_name
from cli.stack.build.inputs import BuildInputs
from cli.stack.checkout.shared_images import built_image_name
from cli.stack.checkout.user import deploying_user
from cli.stack.deployed.deployed_images import Image, find_release_time, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode
from common.fs.checkout_identity import CheckoutIdentity
from common.text.image_reference import parse_reference

if TYPE_CHECKING:
    from common.responses.builds import ImageBuildJson, ImageBuildsJson
    from common.responses.stacks import RevisionJson


class ServiceBuilds(NamedTuple):
    """Describes the builds of one service's tag.

    - `own`: the newest one ahead of a deploy that this checkout is allowed to use.
    - `is_latest_foreign`: the tag holds an unreleased one that it is not allowed to use.
    - `is_latest_of_other_stack`: only other stacks have built the tag's image, from other files.
    - `deployed_match`: an image that any stack's deploy has built from this checkout's files.
    """

    own: Image | None
    is_latest_foreign: bool
    is_latest_of_other_stack: bool = False
    deployed_match: Image | None = None


class RecordedBuild(NamedTuple):
    image: Image
    inputs: str


def record_builds(
    node: DeployTargetNode, project: ComposeProject, inputs: BuildInputs, built: Mapping[str, Image]
) -> None:
    if not built or not (_has_records(node, project) or _keeps_build_arguments(node, project)):
        return
    checkout = " ".join(_list_checkout_ids(project))
    for name, (image, digest) in built.items():
        body = {
            "Checkout": checkout,
            "Inputs": inputs.create_record(name),
            "Files": inputs.create_files_record(name),
            "Commit": inputs.commit,
        }
        try:
            node.client.post(stack_api_path(project.name, "images"), body, image=f"{image}@{digest}")
        except ApiError as error:
            if error.status != 403:  # a deploy user can build in a project that is not one of the user's stacks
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

    def find(self, name: str, *, skips_other_commits: bool = False) -> ServiceBuilds | None:
        """Return None if builds are not recorded. The tag's newest image then counts as this checkout's, as in Compose."""
        if not _has_records(self._node, self._project):
            return None
        image = target_image_name(self._node, self._project, name)
        response = self._fetch(image)
        if response is None:
            return None

        latest = response["Latest"]
        if response["Published"]:
            return ServiceBuilds((image, latest), is_latest_foreign=False)

        builds = response["Builds"]
        own = [build["Digest"] for build in builds if self._is_own(name, build, latest, skips_other_commits)]
        released = [read_deployed_image(revision, name).digest for revision in self._revisions]
        foreign = {build["Digest"] for build in builds} - {*own, *released}
        deployed = response["DeployedBuilds"]
        matches = ((image, build["Digest"]) for build in deployed if self._has_same_files(name, build))
        return ServiceBuilds(
            own=(image, own[0]) if own else None,
            is_latest_foreign=latest in foreign,
            is_latest_of_other_stack=self._is_of_other_stack(name, latest, [*builds, *deployed]),
            deployed_match=next(matches, None),
        )

    def find_unchanged_build(self, name: str) -> RecordedBuild | None:
        """On a development node, return the tag's image if it was built ahead of a deploy from the current files and settings.

        Building it again would drop the --build-arg of `shoal compose build`.
        """
        image = target_image_name(self._node, self._project, name)
        response = self._fetch(image) if _keeps_build_arguments(self._node, self._project) else None
        if response is None:
            return None
        for build in response["Builds"]:
            if build["Digest"] == response["Latest"] and self._has_same_inputs(name, build):
                return RecordedBuild((image, build["Digest"]), build["Inputs"])
        return None

    def is_built_from_other_files(self, name: str, digest: str) -> bool:
        """Return whether the image's build is on record, and no record matches this checkout."""
        matches = [self._has_same_files(name, build) for build in self._list_builds(name, digest)]

        deployed = (read_deployed_image(revision, name) for revision in self._revisions)
        inputs = {each.build_inputs for each in deployed if each.digest == digest and each.build_inputs}
        matches += (self._inputs.matches(name, record) for record in inputs)
        return bool(matches) and not any(matches)

    def is_built_from_these_files(self, name: str, digest: str) -> bool:
        return any(self._has_same_files(name, build) for build in self._list_builds(name, digest))

    def is_built_from_commit(self, name: str, digest: str) -> bool:
        """Return whether any checkout of this commit has built the image ahead of a deploy."""
        commit = self._inputs.commit
        return bool(commit) and any(build["Commit"] == commit for build in self._list_builds(name, digest))

    def _list_builds(self, name: str, digest: str) -> list[ImageBuildJson]:
        response = self._fetch(target_image_name(self._node, self._project, name)) if self._node.registry else None
        builds = [*response["Builds"], *response["DeployedBuilds"]] if response else []
        return [build for build in builds if build["Digest"] == digest]

    def _fetch(self, image: str) -> ImageBuildsJson | None:
        try:
            response: ImageBuildsJson = self._node.client.get(stack_api_path(self._project.name, "images"), image=image)
        except ApiError as error:
            if error.status != 403:  # a deploy user can build in a project that is not one of the user's stacks
                raise
            return None
        return response

    def find_deployed_under_tag(self, name: str) -> Image | None:
        """Return the service's deployed image, unless the file now names another tag."""
        if not self._revisions:
            return None
        deployed = read_deployed_image(self._revisions[-1], name)
        names = (target_image_name(self._node, self._project, name), built_image_name(self._project, name))
        return deployed.pin if deployed.name in names else None

    def is_image_named(self, name: str) -> bool:
        """Return whether the file selects a build by a digest, or by a tag that the service does not run yet."""
        image = str(self._project.compose["services"][name].get("image") or "")
        if "@" in image:
            return True
        has_tag = bool(image) and parse_reference(image).tag not in ("", "latest")
        return has_tag and self.find_deployed_under_tag(name) is None

    def has_deployed_inputs(self, name: str) -> bool:
        """Return whether the service's deployed image was built from the files that this checkout has."""
        recorded = read_deployed_image(self._revisions[-1], name).build_inputs if self._revisions else ""
        return bool(recorded) and self._inputs.matches(name, recorded)

    def _is_own(self, name: str, build: ImageBuildJson, latest: str, skips_other_commits: bool) -> bool:
        """Return whether the build belongs to this checkout, and no later release has superseded it."""
        released_at = find_release_time(self._revisions, name)
        built_at = datetime.fromisoformat(build["At"])
        is_current = built_at > released_at if released_at else build["Digest"] == latest

        if is_current and not self._checkout_ids.isdisjoint(build["Checkout"].split()):
            is_of_other_commit = skips_other_commits and build["Commit"] not in ("", self._inputs.commit)
            if not (is_of_other_commit or build["IsOfOtherStack"]) or self.is_image_named(name):
                return True
            if self._has_same_files(name, build):
                return True
        return self._has_same_inputs(name, build) and (is_current or not self.has_deployed_inputs(name))

    def _is_of_other_stack(self, name: str, digest: str, builds: Sequence[ImageBuildJson]) -> bool:
        history = (read_deployed_image(revision, name) for revision in self._revisions)
        if any(each.digest == digest and each.build_inputs for each in history):
            return False  # this stack has built it too, possibly before deploys were recorded
        records = [build for build in builds if build["Digest"] == digest]
        return bool(records) and all(
            build["IsOfOtherStack"] and not self._has_same_files(name, build) for build in records
        )

    def _has_same_inputs(self, name: str, build: ImageBuildJson) -> bool:
        return bool(build["Inputs"]) and self._inputs.matches(name, build["Inputs"])

    def _has_same_files(self, name: str, build: ImageBuildJson) -> bool:
        """Unlike the inputs, the files are still the same after a commit, and in another clone."""
        if files := build["Files"]:
            return self._inputs.matches_files(name, files)
        return self._has_same_inputs(name, build)

    @cached_property
    def _checkout_ids(self) -> set[str]:
        return {*_list_checkout_ids(self._project)}


def _list_checkout_ids(project: ComposeProject) -> list[str]:
    return CheckoutIdentity(project.files.directory).list_build_ids(deploying_user())


def _has_records(node: DeployTargetNode, project: ComposeProject) -> bool:
    return bool(node.registry) and not project.is_followed and node.is_remote_for(project.compose)


def _keeps_build_arguments(node: DeployTargetNode, project: ComposeProject) -> bool:
    return bool(node.registry) and not project.is_followed and node.is_development
