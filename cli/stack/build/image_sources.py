"""Decides for each service with `build` whether a deploy builds its image or runs the published one that `image` names.

As in Compose, an image that exists is used instead of built. Unlike Compose, a deploy also picks up changed code without --build:
once the cluster has built an image, or its code has changed (code_digest.py), the service runs a built image. `plan` and `up` both use
`_ImageSelection.states` to decide whether that image is up to date.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from enum import Enum, auto
from functools import cached_property
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.image_digest import resolve_image_digest
from cli.show.status_area import StatusLines
from cli.stack.build.code_digest import matches_code, record_code
from cli.stack.build.code_history import compare_code_with_commit
from cli.stack.build.config import plan_builds
from cli.stack.build.flags import BuildFlags
from cli.stack.build.images import (
    build_project_images,
    find_built_images,
    find_latest_build,
    find_latest_builds,
    has_built_image,
    has_local_image,
    list_target_names,
    target_image_name,
    verify_project_builds,
)
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.plan import ImagePlan, ProjectImages
from cli.stack.build.platforms import BuildPlatforms
from cli.stack.build.prebuilt_images import choose_prebuilt_image
from cli.stack.build.records import BuildRecords, RecordedBuild
from cli.stack.checkout.shared_images import normalize_image_name
from cli.stack.deployed.deployed_images import DeployedImage, fetch_revisions, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode
from common.compose.images import UNBUILT_DIGEST, code_input_key
from common.notation.references import split_image_reference
from common.projectfiles.unfetched import UnfetchedFiles

if TYPE_CHECKING:
    from common.responses.plans import Plan
    from common.responses.stacks import RevisionJson

_LOCAL_POLICIES = ("never", "missing", "if_not_present")
_MAX_CONCURRENT_LOOKUPS = 8  # by default, sshd allows 10 sessions on a shared login
_QUIET_PERIOD = 2.0  # seconds before a slow lookup is reported


class _Source(Enum):
    BUILD = auto()
    EXISTING = auto()
    REGISTRY_OR_BUILD = auto()  # depends on whether the registry has the image


class _ImageState(Enum):
    UNCHANGED = auto()  # the deployed image is kept without a build
    PREBUILT = auto()  # the result of `shoal compose build` is deployed without another build
    UNKNOWN = auto()  # only a build can show whether the image changes
    CHANGED = auto()

    @property
    def needs_build(self) -> bool:
        return self in (_ImageState.UNKNOWN, _ImageState.CHANGED)


class ChangedImagePlan(ImagePlan):
    """Builds or finds the images of the services that do not use a published one. An image is built if its inputs have changed."""

    def __init__(self, node: DeployTargetNode, project: ComposeProject, lines: StatusLines, flags: BuildFlags) -> None:
        super().__init__()
        self._node = node
        self._project = project
        self._lines = lines
        self._flags = flags

    @cached_property
    def _selection(self) -> _ImageSelection:
        return _ImageSelection(self._node, self._project, self._flags, self._lines)

    @cached_property
    def _prebuilt(self) -> dict[str, tuple[str, str]]:
        return self._selection.find_prebuilt_images()

    @cached_property
    def _repeated(self) -> dict[str, tuple[str, str]]:
        return self._selection.predict_repeated_builds()

    @property
    def has_pending_builds(self) -> bool:
        if self._flags.no_build:
            return False
        return any(state.needs_build for state in self._selection.states.values())

    def find_unfetched(self) -> dict[str, UnfetchedFiles]:
        selection = self._selection
        if self._flags.no_build:
            names = selection.find_new_own_builds(self._prebuilt)
        else:
            names = [name for name, state in selection.states.items() if state is not _ImageState.UNCHANGED]
        return selection.inputs.find_unfetched(names)

    def predict(self) -> dict[str, tuple[str, str]]:
        if self._flags.no_build:
            return self._prebuilt
        return {name: self._selection.predict_image(name) for name in self._selection.states} | self._repeated

    def predict_platforms(self) -> dict[str, str]:
        return {} if self._flags.no_build else self._selection.platforms.predict()

    def annotate(self, plan: Plan) -> Plan:
        if self._flags.no_build:
            return plan
        for step in plan["Steps"]:
            for field in (*step.get("Fields", ()), *step.get("Shown", ())):
                if UNBUILT_DIGEST in (value := field.get("New", "")):
                    field["New"] = value.replace(f"@{UNBUILT_DIGEST}", " (to be built)")

        if warnings := [*self._selection.platforms.describe_warnings()]:
            plan["Notes"] = [*(plan.get("Notes") or ()), *warnings]

        if unknown := [*self._selection.find_services(_ImageState.UNKNOWN), *self._repeated]:
            note = f"Images were not built, so this plan may not include image changes for: {', '.join(unknown)}"
            plan["Notes"] = [*(plan.get("Notes") or ()), note]
        return plan

    def build(self) -> ProjectImages:
        if self._flags.no_build:
            return ProjectImages(self._prebuilt)

        selection = self._selection
        unchanged = {
            name: selection.predict_image(name) for name, state in selection.states.items() if not state.needs_build
        }
        remaining = selection.project_without_published_builds()
        built = build_project_images(self._node, remaining, self._lines, selection.inputs, unchanged)
        if self._flags.verifies_unchanged and unchanged:
            verify_project_builds(self._node, remaining, self._lines, built, unchanged)
        self._lines.finish()

        inputs = {name: selection.record_inputs(name) for name in selection.builds}
        for name in selection.published:
            inputs[code_input_key(name)] = record_code(self._project, selection.builds, name)
        files = {name: selection.inputs.create_files_record(name) for name in selection.states if name not in unchanged}
        return ProjectImages(built, inputs, files)


def without_published_builds(
    node: DeployTargetNode, project: ComposeProject, lines: StatusLines, flags: BuildFlags
) -> ComposeProject:
    """Return the project without the `build` of the services that run a published image."""
    return _ImageSelection(node, project, flags, lines).project_without_published_builds()


class _ImageSelection:
    """Determines which of the selected services with `build` run a published image, and which need a build."""

    def __init__(self, node: DeployTargetNode, project: ComposeProject, flags: BuildFlags, lines: StatusLines) -> None:
        self._node = node
        self._project = project
        self._flags = flags
        self.builds = plan_builds(project)
        self.inputs = BuildInputs(project, self.builds)
        self._unchanged_builds: dict[str, RecordedBuild] = {}  # of the PREBUILT services

        sources = {name: self._choose_source(name) for name in self.builds}
        services = project.compose["services"]
        lookups = {name: str(services[name]["image"]) for name in sources if sources[name] is _Source.REGISTRY_OR_BUILD}
        found = _find_published(node.client, lookups, lines)
        self.published = [name for name in sources if sources[name] is _Source.EXISTING or name in found]

    @cached_property
    def platforms(self) -> BuildPlatforms:
        project = self.project_without_published_builds()
        return BuildPlatforms(self._node, project, plan_builds(project) if self.published else self.builds)

    @cached_property
    def states(self) -> dict[str, _ImageState]:
        """The state of each image that the cluster builds, by service."""
        names = [name for name in self.builds if name not in self.published]
        states = {name: self._compare_inputs(name) for name in names}

        candidates = [name for name in names if states[name] is _ImageState.UNCHANGED]
        for name in self._find_replaced_builds(candidates):
            states[name] = _ImageState.CHANGED

        for name in names:  # dependencies come first
            bases = [states[base] for base in self.builds[name].services_used_as_contexts.values() if base in states]
            if states[name] is _ImageState.UNCHANGED and any(base is not _ImageState.UNCHANGED for base in bases):
                states[name] = _ImageState.UNKNOWN
            elif states[name] is _ImageState.CHANGED and (build := self._find_unchanged_build(name, bases)):
                states[name] = _ImageState.PREBUILT
                self._unchanged_builds[name] = build
        return states

    def _find_unchanged_build(self, name: str, bases: Collection[_ImageState]) -> RecordedBuild | None:
        if any(base.needs_build for base in bases) or self.platforms.needs_other_image(name):
            return None
        build = self._records.find_unchanged_build(name)
        return build if build and self._can_skip_build(name, build.inputs) else None

    def find_new_own_builds(self, images: Mapping[str, tuple[str, str]]) -> list[str]:
        """Return the services that would get another image, which was built from this checkout's files."""
        new = {name: digest for name, (_, digest) in images.items() if digest != self._find_deployed(name).digest}
        return [name for name, digest in new.items() if self._records.is_built_from_these_files(name, digest)]

    def find_services(self, state: _ImageState) -> list[str]:
        return [name for name in self.states if self.states[name] is state]

    def record_inputs(self, name: str) -> str:
        """Return the service's `BuildInputs` in the deployment. Call it after the builds."""
        if self.states.get(name) is _ImageState.UNCHANGED:
            return self._find_deployed(name).build_inputs
        if self.states.get(name) is _ImageState.PREBUILT:
            return self._unchanged_builds[name].inputs
        return self.inputs.create_record(name)

    def project_without_published_builds(self) -> ComposeProject:
        return _without_builds(self._project, self.published)

    def find_prebuilt_images(self) -> dict[str, tuple[str, str]]:
        """Return the images for --no-build. Raises CliError if one was never built."""
        latest = find_built_images(self._node, self.project_without_published_builds())
        return {name: choose_prebuilt_image(self._records, name, image) for name, image in latest.items()}

    def predict_image(self, name: str) -> tuple[str, str]:
        """Return the (image, digest) that a build would produce, as far as that is known."""
        if self.states[name] is _ImageState.CHANGED:
            return target_image_name(self._node, self._project, name), UNBUILT_DIGEST
        if self.states[name] is _ImageState.PREBUILT:
            return self._unchanged_builds[name].image
        return self._find_deployed(name).pin

    def predict_repeated_builds(self) -> dict[str, tuple[str, str]]:
        """Return the (image, digest) of each pending build whose inputs were deployed before, which the build cache reproduces.

        After a failed release or a rollback, a service can still run that image, and then does not restart.
        """
        images = {name: self._find_cached_image(name) for name in self.find_services(_ImageState.CHANGED)}
        return {name: image for name, image in images.items() if image}

    def _find_cached_image(self, name: str) -> tuple[str, str] | None:
        target = target_image_name(self._node, self._project, name)
        history = [read_deployed_image(revision, name) for revision in self._revisions]
        builds = [each for each in history if self._is_build_of(each, target)]
        recorded = [each for each in builds if each.build_inputs]
        candidates = [each.pin for each in recorded if self.inputs.matches(name, each.build_inputs)]
        if not candidates or self.platforms.needs_other_image(name):
            return None

        latest = find_latest_build(self._node, target)
        if latest not in [each.pin for each in builds]:
            return None  # it was deleted, or `shoal compose build` has replaced it
        return latest if latest in candidates else candidates[-1]

    def _compare_inputs(self, name: str) -> _ImageState:
        target = target_image_name(self._node, self._project, name)
        deployed = self._find_deployed(name)
        if not self._is_build_of(deployed, target) or self._have_inputs_changed(name):
            return _ImageState.CHANGED
        if self.platforms.needs_other_image(name):
            return _ImageState.CHANGED
        return _ImageState.UNCHANGED if self._can_skip_build(name, deployed.build_inputs) else _ImageState.UNKNOWN

    def _can_skip_build(self, name: str, matching_inputs: str) -> bool:
        policy = self._flags.pull or self._project.compose["services"][name].get("pull_policy")
        return not self._flags.build and policy != "build" and self.inputs.determines_image(name, matching_inputs)

    def _find_replaced_builds(self, names: Collection[str]) -> Iterator[str]:
        """Yield the services whose deployed image was deleted, or was replaced by this checkout's `shoal compose build`."""
        targets = {name: target_image_name(self._node, self._project, name) for name in names}
        latest = find_latest_builds(self._node, targets.values())
        for name, target in targets.items():
            if latest[target] != self._find_deployed(name).pin and not self._has_only_foreign_build(name):
                yield name

    def _has_only_foreign_build(self, name: str) -> bool:
        """Return whether another checkout has moved the tag away from a deployed image that still exists."""
        builds = self._records.find(name)
        deployed = self._find_deployed(name).pin
        if builds is None or not builds.is_latest_foreign or builds.own not in (None, deployed):
            return False
        return has_built_image(self._node, "@".join(deployed))

    def _is_build_of(self, deployed: DeployedImage, target: str) -> bool:
        if self._node.registry:
            return deployed.name == target and bool(deployed.digest)
        return split_image_reference(deployed.name)[0] == split_image_reference(target)[0]  # its tag is its ID

    def _choose_source(self, name: str) -> _Source:
        if self._project.compose.preview_group:
            return _Source.BUILD  # a published image lacks the branch's code
        service = self._project.compose["services"][name]
        image = str(service.get("image") or "")
        policy = self._flags.pull or str(service.get("pull_policy") or "")
        if not image or self._flags.build or (policy == "build" and not self._flags.no_build):
            return _Source.BUILD
        target = target_image_name(self._node, self._project, name)
        targets = list_target_names(self._node, self._project, name)
        if self._node.registry and normalize_image_name(image) in map(normalize_image_name, targets):
            return _Source.BUILD  # only a build publishes this name

        always_pulls = policy not in ("", "build", *_LOCAL_POLICIES)
        deployed = self._find_deployed(name)
        if deployed.name == image:
            return self._choose_for_deployed_image(name, target, always_pulls=always_pulls)
        runs_build = any(self._is_build_of(deployed, each) for each in targets)
        if not always_pulls and (runs_build or has_built_image(self._node, target)):
            return _Source.BUILD
        return self._choose_for_new_image(image, policy)

    def _choose_for_deployed_image(self, name: str, target: str, *, always_pulls: bool) -> _Source:
        """Decide for a service that already runs its published image."""
        if always_pulls or not self._have_inputs_changed(name):
            return _Source.EXISTING
        if self._flags.no_build and not has_built_image(self._node, target):
            return _Source.EXISTING
        return _Source.BUILD if self._has_code_changed(name) else _Source.EXISTING

    def _choose_for_new_image(self, image: str, policy: str) -> _Source:
        # By default, a copy on one of several nodes is not enough.
        accepts_local = self._node.is_only_node or self._flags.no_build or policy in _LOCAL_POLICIES
        if accepts_local and has_local_image(self._node, image):
            return _Source.EXISTING
        return _Source.BUILD if policy == "never" else _Source.REGISTRY_OR_BUILD

    def _has_code_changed(self, name: str) -> bool:
        """Return whether the changed inputs include code. Raises CliError if that is unknown."""
        deployed = self._find_deployed(name)
        if deployed.code:
            return not matches_code(self._project, self.builds, name, deployed.code)

        # Releases up to 0.4.0 recorded only the inputs, which include every unused file if a path has a variable.
        build = self.builds[name]
        has_changed = compare_code_with_commit(self._project, build, name, deployed.clean_commit)
        if has_changed is not None:
            return has_changed
        if build.scan_dockerfile() != build.scan_dockerfile(expands_paths=True):
            return False
        raise CliError(
            f"service {name} runs the published image {deployed.name}, and its last deploy did not record enough to "
            f"distinguish changed code from changed settings: run `shoal up --build {name}` to build it, or "
            f"`shoal up --pull always {name}` to pull that tag, or set its pull_policy to build or always"
        )

    def _have_inputs_changed(self, name: str) -> bool:
        recorded = self._find_deployed(name).build_inputs
        return bool(recorded) and not self.inputs.matches(name, recorded)

    def _find_deployed(self, name: str) -> DeployedImage:
        return read_deployed_image(self._revisions[-1], name) if self._revisions else DeployedImage()

    @cached_property
    def _records(self) -> BuildRecords:
        return BuildRecords(self._node, self._project, self.inputs, self._revisions)

    @cached_property
    def _revisions(self) -> list[RevisionJson]:
        return fetch_revisions(self._node.client, self._project.name)


def _find_published(client: DaemonClient, images: Mapping[str, str], lines: StatusLines) -> set[str]:
    """Return the services whose image is in its registry. `images` maps service names to images. Raises ConnectError.

    The lookups run concurrently, because each takes until its timeout if the registry is unreachable.
    """
    names = [*dict.fromkeys(images.values())]
    pool = ThreadPoolExecutor(_MAX_CONCURRENT_LOOKUPS)
    try:
        lookups = {image: pool.submit(resolve_image_digest, client, image) for image in names}
        _, slow = wait(lookups.values(), _QUIET_PERIOD)
        if slow:
            waiting = ", ".join(image for image in names if lookups[image] in slow)
            lines.print_above(
                f"Waiting for the registry to report whether these images exist: {waiting}. Pass --build to skip this check."
            )
        return {service for service, image in images.items() if lookups[image].result()}
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def _without_builds(project: ComposeProject, names: Collection[str]) -> ComposeProject:
    services = dict(project.compose["services"])
    for name in names:
        services[name] = {key: value for key, value in services[name].items() if key != "build"}
    return project._replace(compose=project.compose.with_services(services))
