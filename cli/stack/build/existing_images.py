"""Chooses the images for `compose run` and `compose create`, which build only what has no image.

A service gets this checkout's build (records.py), or else the image that it was deployed with.
"""

from __future__ import annotations

from functools import cached_property
from typing import NamedTuple

from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.show.status_area import StatusLines
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.build.flags import BuildFlags
from cli.stack.build.image_sources import without_published_builds
from cli.stack.build.images import build_project_images, find_tagged_build, name_unbuilt_images, target_image_name
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.plan import ImagePlan, ProjectImages
from cli.stack.build.platforms import BuildPlatforms
from cli.stack.build.records import BuildRecords, ServiceBuilds, record_builds
from cli.stack.build.running_images import fetch_running_images, replace_rolled_back_images
from cli.stack.checkout.shared_images import (
    built_image_name,
    find_image_building_services,
    find_required_builders,
    normalize_image_name,
)
from cli.stack.deployed.deployed_images import Image, fetch_revisions, format_image, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode
from common.projectfiles.unfetched import UnfetchedFiles


class ChosenImages(NamedTuple):
    """Holds the image of each service that runs a built one. `own` has the builds of this checkout, by the service with `build`."""

    images: dict[str, Image]
    own: dict[str, Image]


class MissingImagePlan(ImagePlan):
    """Builds the images that are missing, or all with `rebuild`. `as_run` is the project with the command line applied."""

    def __init__(
        self, node: DeployTargetNode, project: ComposeProject, *, rebuild: bool, as_run: ComposeProject | None = None
    ) -> None:
        super().__init__()
        self._node = node
        self._given = project
        self._as_run = as_run or project
        self._rebuild = rebuild
        self._lines = StatusLines(project.only or project.compose["services"])

    @cached_property
    def _project(self) -> ComposeProject:
        flags = BuildFlags(build=self._rebuild, no_build=not self._rebuild)
        return without_published_builds(self._node, self._given, self._lines, flags)

    @cached_property
    def _builds(self) -> dict[str, ServiceImageBuild]:
        return plan_builds(self._project)

    @cached_property
    def _inputs(self) -> BuildInputs:
        return BuildInputs(self._project, self._builds)

    @cached_property
    def _existing(self) -> ChosenImages:
        if self._rebuild or not self._builds:
            return ChosenImages({}, {})
        platforms = BuildPlatforms(self._node, self._project, self._builds)
        return _ExistingImages(self._node, self._project, self._inputs, platforms).choose([*self._builds])

    @property
    def has_pending_builds(self) -> bool:
        return any(name not in self._existing.images for name in find_required_builders(self._project))

    @property
    def reused_images(self) -> dict[str, Image]:
        """The images that need no build, by service. Reading it builds nothing."""
        return self._existing.images if self.has_pending_builds else self.chosen.images

    def find_unfetched(self) -> dict[str, UnfetchedFiles]:
        if not self.has_pending_builds:
            return {}
        return self._inputs.find_unfetched(sorted(self._builds.keys() - self._existing.images.keys()))

    def predict(self) -> dict[str, Image]:
        return name_unbuilt_images(self._node, self._project, self._builds) | self._existing.images

    def build(self) -> ProjectImages:
        return ProjectImages(self.chosen.images)

    @cached_property
    def chosen(self) -> ChosenImages:
        """The images of the selected services. Reading it runs the pending builds."""
        chosen = self._build_missing() if self.has_pending_builds else self._existing
        if self._rebuild:
            return chosen
        return chosen._replace(images=replace_rolled_back_images(self._node.client, self._as_run, chosen.images))

    def _build_missing(self) -> ChosenImages:
        existing = self._existing
        images = build_project_images(self._node, self._project, self._lines, self._inputs, existing.images)
        new = {name: image for name, image in images.items() if name not in existing.images}
        record_builds(self._node, self._project, self._inputs, new)
        return ChosenImages(images, existing.own | new)


class _ExistingImages:
    def __init__(
        self, node: DeployTargetNode, project: ComposeProject, inputs: BuildInputs, platforms: BuildPlatforms
    ) -> None:
        self._node = node
        self._platforms = platforms
        self._project = project
        self._revisions = fetch_revisions(node.client, project.name)
        self._records = BuildRecords(node, project, inputs, self._revisions)

    def choose(self, builders: list[str]) -> ChosenImages:
        builds = {name: self._records.find(name, skips_other_commits=True) for name in builders}
        own = {name: image for name in builders if (image := self._find_own(name, builds[name]))}
        own = {name: image for name, image in own.items() if not self._has_wrong_platform(name, image)}
        images = {**own}
        builder_by_service = {name: name for name in builders} | find_image_building_services(self._project)
        for name, builder in builder_by_service.items():
            image = None if builder in own else self._find_deployed(name, builder)
            if image and not self._has_wrong_platform(builder, image):
                images[name] = image

        for name, recorded in builds.items():
            if recorded and (note := self._describe_choice(name, recorded, images.get(name))):
                echo(escape_control_chars(f"{name}: {note}"), err=True)
        return ChosenImages(images, own)

    def _has_wrong_platform(self, builder: str, image: Image) -> bool:
        is_deployed = bool(self._revisions) and image == read_deployed_image(self._revisions[-1], builder).pin
        return is_deployed and self._platforms.needs_other_image(builder)

    def _find_own(self, name: str, builds: ServiceBuilds | None) -> Image | None:
        if builds is None:
            return find_tagged_build(self._node, target_image_name(self._node, self._project, name))
        return builds.own

    def _describe_choice(self, name: str, builds: ServiceBuilds, image: Image | None) -> str:
        """Return "" if the deployed image is the only candidate."""
        if builds.own:
            released = (read_deployed_image(revision, name).pin for revision in self._revisions)
            return "" if builds.own in released else f"using the unreleased build {format_image(builds.own)}"
        if not (builds.is_latest_foreign or builds.is_latest_of_other_stack):
            return ""
        skipped = "ignoring an image that another checkout, commit or stack has built from other files"
        if image is None:
            return skipped
        return f"{skipped}, and using the deployed {format_image(image)}; pass --build to run this checkout's code"

    def _find_deployed(self, name: str, builder: str) -> Image | None:
        """Return the service's running image or, if the file names another tag, the last one that was deployed under that."""
        target = target_image_name(self._node, self._project, builder)
        running, digest = self._running.get(name, ("", ""))
        for image in (target, built_image_name(self._project, builder)):
            if normalize_image_name(image) == running:
                return image, digest

        history = (read_deployed_image(revision, name) for revision in reversed(self._revisions))
        return next((each.pin for each in history if each.name == target), None)

    @cached_property
    def _running(self) -> dict[str, Image]:
        return dict(fetch_running_images(self._node.client, self._project))
