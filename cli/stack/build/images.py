"""Builds the images of services with `build`, and pushes them to the cluster's registry so that every node can pull them."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from cli.api.client import MAX_PREFETCHED, DaemonClient
from cli.api.errors import ApiError, BuildError, CliError, ConnectError, ForeignPlatformError
from cli.api.urls import image_api_path as image_path
from cli.build.directory import DockerfileNotFound
from cli.build.request import ContextUpload, stream_build
from cli.compose.find import ComposeProject
from cli.credentials import encode_auth_header
from cli.escape import escape_control_chars
from cli.image_digest import distribution_api_path, resolve_image_digest
from cli.show.build import BuildDisplay, BuildStepProgress, PlainBuildDisplay
from cli.show.progress import format_progress_bar
from cli.show.status_area import StatusLines
from cli.stack.build.base_images import ProjectBases
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.build.inputs import BuildInputs, ContextScope
from cli.stack.build.other_manager import suggest_other_manager
from cli.stack.build.plan import ImagePlan, ProjectImages
from cli.stack.build.platforms import BuildPlatforms
from cli.stack.checkout.shared_images import built_image_name, find_image_building_services, find_required_builders
from cli.stack.commit.request import validate_project
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.previews import check_preview_not_removed, register_preview
from common.compose.errors import ComposeError
from common.compose.images import UNBUILT_DIGEST
from common.compose.names import is_stack_repository
from common.notation.references import split_image_reference
from common.protocol.content_transfer import batch_chunks
from common.reasons import ErrorCode
from common.text.image_reference import DEFAULT_DOMAIN, parse_reference

EXIT_BUILD_FAILED = 17  # same code as Docker Compose


class _ForeignProgramError(BuildError):
    """Reports that a step ran a program for another architecture."""


def build_project_images(
    node: DeployTargetNode,
    project: ComposeProject,
    lines: StatusLines,
    inputs: BuildInputs | None = None,
    unchanged: Mapping[str, tuple[str, str]] | None = None,
) -> dict[str, tuple[str, str]]:
    """Build and push the project's images, except the `unchanged` ones, and return (image, digest) by service.

    The digest is "" if the image is not pushed, which happens only on a single node. Raises CliError before building anything if the
    managers reject the compose file.
    """
    builds = plan_builds(project)
    results = dict(unchanged or {})
    pending = [name for name in builds if name not in results]
    if builds:
        _check_distributable(node, builds)
    platforms = BuildPlatforms(node, project, builds)
    for warning in platforms.describe_warnings():
        lines.print_above(f"WARNING: {escape_control_chars(warning)}")
    if not pending:
        return results

    images = {name: str(service.get("image") or "") for name, service in project.compose["services"].items()}
    shared = find_image_building_services(project)
    # With a pin, the daemon skips the registry.
    unbuilt = {name: (image, "") for name, image in images.items() if name not in shared}
    unbuilt |= name_unbuilt_images(node, project, builds)
    bases = ProjectBases(node, project, builds, validate_project(node, project, unbuilt))
    preview_id = register_preview(node.client, project)

    images |= {name: pin_image(*result) for name, result in results.items()}
    builder = _ProjectBuilder(node, project, lines, inputs or BuildInputs(project, builds), images, preview_id, bases)
    for name in pending:
        try:
            results[name] = builder.build_and_publish(name, platforms.apply(name))
        except _ForeignProgramError as error:
            if platform := platforms.find_foreign_platform(name):
                message = f"{error.message}\n{suggest_other_manager(node, platform)}"
                raise ForeignPlatformError(message, EXIT_BUILD_FAILED, platform) from None
            raise
    lines.finish()
    return results


def verify_project_builds(
    node: DeployTargetNode,
    project: ComposeProject,
    lines: StatusLines,
    built: Mapping[str, tuple[str, str]],
    names: Collection[str],
) -> None:
    """Build the images of these services only to see that it works. They keep those in `built`. Raises CliError."""
    builds = plan_builds(project)
    platforms = BuildPlatforms(node, project, builds)
    bases = ProjectBases(node, project, builds, validate_project(node, project, built))
    images = {name: str(service.get("image") or "") for name, service in project.compose["services"].items()}
    images |= {name: pin_image(*result) for name, result in built.items()}
    builder = _ProjectBuilder(node, project, lines, BuildInputs(project, builds), images, "", bases)
    for name in names:
        builder.verify(name, platforms.apply(name))


def name_unbuilt_images(
    node: DeployTargetNode, project: ComposeProject, names: Iterable[str]
) -> dict[str, tuple[str, str]]:
    """Return the (image, digest) that stands for each service's build in a dry run."""
    return {name: (target_image_name(node, project, name), UNBUILT_DIGEST) for name in names}


class FullImagePlan(ImagePlan):
    """Builds every image, as `watch` does. `built` holds the result."""

    def __init__(self, node: DeployTargetNode, project: ComposeProject, lines: StatusLines) -> None:
        super().__init__()
        self._node = node
        self._project = project
        self._lines = lines
        self.built: dict[str, tuple[str, str]] = {}

    @property
    def has_pending_builds(self) -> bool:
        return bool(plan_builds(self._project))

    def predict(self) -> dict[str, tuple[str, str]]:
        return name_unbuilt_images(self._node, self._project, plan_builds(self._project))

    def build(self) -> ProjectImages:
        self.built = build_project_images(self._node, self._project, self._lines)
        return ProjectImages(self.built)


@dataclass(eq=False)
class _ProjectBuilder:
    """Builds services in dependency order. `images` holds the name by which other builds refer to each service's image."""

    node: DeployTargetNode
    project: ComposeProject
    lines: StatusLines
    inputs: BuildInputs
    images: dict[str, str]
    preview_id: str
    bases: ProjectBases

    def __post_init__(self) -> None:
        self._built: list[tuple[ServiceImageBuild, str, str]] = []  # each distinct build, its image ID and service
        self._published: dict[tuple[str, str], tuple[str, str]] = {}  # by image name and ID

    def build_and_publish(self, name: str, build: ServiceImageBuild) -> tuple[str, str]:
        image = target_image_name(self.node, self.project, name)
        id = self._build_once(name, build.with_context_images(self.images), image)
        if self.preview_id:
            check_preview_not_removed(self.node.client, self.project.name, self.preview_id)
        if (image, id) not in self._published:
            self._published[image, id] = self._publish(name, image, id)
            self.bases.record(id, self._published[image, id])
        result = self._published[image, id]

        # The deploy role cannot refer to an image by its ID.
        self.images[name] = pin_image(*result) if has_confined_images(self.node, self.project) else id
        if gets_compose_tags(self.node, self.project):
            tag_image(self.node.client, id, built_image_name(self.project, name))
        self.lines.set_status(name, f"{'pushed' if self.node.registry else 'built'} {image}")
        return result

    def verify(self, name: str, build: ServiceImageBuild) -> None:
        self._built.clear()  # it has no published result to reuse
        self._build_once(name, build.with_context_images(self.images), target_image_name(self.node, self.project, name))

    def _publish(self, name: str, image: str, id: str) -> tuple[str, str]:
        if self.node.registry:
            return _push_image(self.node.client, image, name, self.lines)
        return _tag_with_image_id(self.node.client, image, id)

    def _build_once(self, name: str, build: ServiceImageBuild, image: str) -> str:
        """Return the image's ID. Services may share one `build`."""
        for other, id, first in self._built:
            if other == build:
                tag_image(self.node.client, self.images[first], image)
                self.inputs.uploaded_scopes[name] = self.inputs.uploaded_scopes.get(first)
                return id

        with _reporting_build_errors(self.project, name):
            try:
                id = self._build(name, build, image, ContextScope.USED)
            except (ApiError, BuildError) as error:
                if error.code != ErrorCode.WHOLE_CONTEXT_NEEDED:
                    raise
                id = self._build(name, build, image, ContextScope.WHOLE)
        self._built.append((build, id, name))
        return id

    def _build(self, name: str, build: ServiceImageBuild, image: str, scope: ContextScope) -> str:
        display_type = _PlainServiceBuildDisplay if self.lines.is_plain else _OneLineBuildDisplay
        display = display_type(self.lines, name)
        upload = None
        if tree := self.inputs.scan(name, scope):
            cache_image = "" if build.query.get("nocache") else self._find_cache_image(image)
            tree_name = f"{scope} context of {name}"
            stages = name if self.node.has_other_managers else ""
            upload = ContextUpload(tree, tree_name, self.project.name, cache_image, display.show_upload, stages)

        build = build._replace(query=build.query | {"bases": self.bases.encode_policy(name)})
        try:
            id = _build_image(self.node.client, build, image, display, upload)
        except BuildError as error:
            if error.code != ErrorCode.KEPT_BASE_UNAVAILABLE:
                raise
            advice = f"Try again later. To switch to the current base instead, {self.bases.suggest_upgrade(name)}"
            raise CliError(f"{error.message}\n{advice}", EXIT_BUILD_FAILED) from None

        for message in self.bases.add_build(name, id, display.base_events):
            display.print_line(message)
        if upload and upload.was_used:
            self.inputs.uploaded_scopes[name] = scope
        return id

    def _find_cache_image(self, image: str) -> str:
        """Return the latest build in the cluster's registry, which another manager may have made, or ""."""
        latest = find_latest_build(self.node, image) if self.node.registry else None
        return pin_image(*latest) if latest else ""


def has_confined_images(node: DeployTargetNode, project: ComposeProject) -> bool:
    """Return whether builds have to be named after the stack."""
    return node.confines_images or bool(project.compose.preview_group)


def gets_compose_tags(node: DeployTargetNode, project: ComposeProject) -> bool:
    """Return whether builds also get the name that Compose would give them. On a server, other stacks may run that name."""
    return node.is_development and not has_confined_images(node, project)


def pin_image(image: str, digest: str) -> str:
    return f"{split_image_reference(image)[0]}@{digest}" if digest else image


def find_built_images(node: DeployTargetNode, project: ComposeProject) -> dict[str, tuple[str, str]]:
    """Return (image, digest) by service from earlier builds. Raises CliError if an image was never built."""
    if not (builds := plan_builds(project)):
        return {}
    _check_distributable(node, builds)
    results = {}
    for name in find_required_builders(project):
        image = target_image_name(node, project, name)
        if (result := find_tagged_build(node, image)) is None:
            published = project.compose["services"][name].get("image")
            lookup = f", and {published} was not found" if published else ""
            raise CliError(
                f"service {name} has no image: {image} has not been built{lookup}. Run again without --no-build",
                EXIT_BUILD_FAILED,
            )
        results[name] = result
    return results


def find_tagged_build(node: DeployTargetNode, image: str) -> tuple[str, str] | None:
    """Act like `find_latest_build`, and make sure that tasks can find the image under the returned name."""
    result = find_latest_build(node, image)
    if result and not node.registry:
        tag_image(node.client, image, result[0])
    return result


def has_built_image(node: DeployTargetNode, image: str) -> bool:
    """Return whether the cluster has an image under this target name."""
    if node.registry:
        return bool(resolve_image_digest(node.client, image))
    return has_local_image(node, image)


def has_local_image(node: DeployTargetNode, image: str) -> bool:
    try:
        node.client.get(image_path(image, "json"))
    except ApiError:  # not found, or a deploy user, who cannot inspect images
        return False
    return True


def _check_distributable(node: DeployTargetNode, builds: Collection[str]) -> None:
    """Raise CliError if other nodes could not pull the images."""
    if not node.registry and not node.is_only_node:
        raise CliError(
            f"cannot distribute the image of service {next(iter(builds))} to other nodes because the registry is "
            "disabled on this node: start the daemon with --registry localhost:5000",
            EXIT_BUILD_FAILED,
        )


def find_latest_builds(node: DeployTargetNode, images: Iterable[str]) -> dict[str, tuple[str, str] | None]:
    """Call `find_latest_build` for each target name, with overlapping requests."""
    names = sorted(set(images))
    builds = {}
    for start in range(0, len(names), MAX_PREFETCHED):
        batch = names[start : start + MAX_PREFETCHED]
        with node.client.prefetch(map(distribution_api_path, batch) if node.registry else ()):
            builds.update({image: find_latest_build(node, image) for image in batch})
    return builds


def find_latest_build(node: DeployTargetNode, image: str) -> tuple[str, str] | None:
    """Return the (image, digest) that was last built under this target name, if the cluster still has it."""
    if node.registry:
        digest = resolve_image_digest(node.client, image).get("Digest")
        return (image, digest) if digest else None
    try:
        return _name_with_image_id(image, node.client.get(image_path(image, "json"))["Id"]), ""
    except ApiError as error:
        if error.status != 404:
            raise
        return None


def target_image_name(node: DeployTargetNode, project: ComposeProject, service: str) -> str:
    """Return the name of a service's image, with any registry from the compose file replaced by the cluster's."""
    return _name_target(node, project, service, is_confined=has_confined_images(node, project))


def list_target_names(node: DeployTargetNode, project: ComposeProject, service: str) -> list[str]:
    """Return the target names for the admin role and the deploy role, which can take turns at deploying a stack."""
    return [_name_target(node, project, service, is_confined=is_confined) for is_confined in (False, True)]


def _name_target(node: DeployTargetNode, project: ComposeProject, service: str, *, is_confined: bool) -> str:
    ref = parse_reference(built_image_name(project, service)).with_default_tag()
    path = ref.path.removeprefix("library/") if ref.domain == DEFAULT_DOMAIN else ref.path
    if is_confined and not is_stack_repository(path, project.name):
        path = f"{project.name.lower()}/{path}"
    return f"{node.registry}/{path}:{ref.tag}" if node.registry else f"{path}:{ref.tag}"


@contextmanager
def _reporting_build_errors(project: ComposeProject, service: str) -> Iterator[None]:
    """Report errors in the block as build failures, with the location in the compose file."""
    try:
        yield
    except ConnectError:
        raise
    except CliError as error:
        if error.exit_code == EXIT_BUILD_FAILED:
            raise
        reason = error.reason if isinstance(error, ApiError) else error.message
        if isinstance(error, DockerfileNotFound):
            reason = f"{error.path} does not exist: set build.dockerfile to the path of the Dockerfile"
        raise CliError(
            project.compose.format_error(ComposeError(f"services.{service}.build", reason)),
            EXIT_BUILD_FAILED,
            code=error.code,
        ) from None


def _build_image(
    client: DaemonClient, build: ServiceImageBuild, image: str, display: BuildDisplay, upload: ContextUpload | None
) -> str:
    id = ""
    query = build.query | {
        "t": [image, *build.query["t"]],
        "collectible": not build.query["t"],
    }  # other tags are the user's
    with stream_build(client, query, build.sources, upload=upload) as events:
        for event in events:
            if event.get("error"):
                detail = event.get("errorDetail") or {}
                error_type = _ForeignProgramError if _has_run_foreign_program(display, event) else BuildError
                raise error_type(str(event["error"]), EXIT_BUILD_FAILED, detail.get("reason", ""))
            id = (event.get("aux") or {}).get("ID") or id
            display.handle_event(event)
    return id


def _has_run_foreign_program(display: BuildDisplay, error: Mapping[str, Any]) -> bool:
    output = display.failed_step.lines if display.failed_step else []
    return any("exec format error" in line.lower() for line in (str(error["error"]), *output))


def _push_image(client: DaemonClient, image: str, service: str, lines: StatusLines) -> tuple[str, str]:
    repository, tag = split_image_reference(image)
    digest, parts = "", dict[str, Mapping[str, Any]]()
    query = {"tag": tag, "collectible": True}
    with client.stream("POST", image_path(repository, "push"), query=query, headers=_ANONYMOUS_AUTH) as response:
        for message in response.iter_json():
            if message.get("error"):
                raise ApiError(500, f"failed to push {image}: {message['error']}", EXIT_BUILD_FAILED)
            digest = (message.get("aux") or {}).get("Digest") or digest
            if detail := message.get("progressDetail"):
                parts[str(message.get("id"))] = detail
            done, total = (sum(part.get(key) or 0 for part in parts.values()) for key in ("current", "total"))
            lines.set_status(
                service, f"pushing {format_progress_bar(done, total)}" if total else "pushing", "yellow", transient=True
            )
    return image, digest


_ANONYMOUS_AUTH = {"X-Registry-Auth": encode_auth_header({})}


def tag_image(client: DaemonClient, source: str, image: str, *, collectible: bool = True) -> None:
    repository, tag = split_image_reference(image)
    client.post(image_path(source, "tag"), repo=repository, tag=tag or "latest", collectible=collectible)


def _tag_with_image_id(client: DaemonClient, image: str, id: str) -> tuple[str, str]:
    """Tag a local image with its ID prefix, so that a changed image gets a new name. Return (name, "")."""
    name = _name_with_image_id(image, id)
    tag_image(client, image, name)
    return name, ""


def _name_with_image_id(image: str, id: str) -> str:
    return f"{split_image_reference(image)[0]}:{id.partition(':')[2][:12]}"


class _ServiceBuildDisplay(BuildDisplay):
    """Shows a build through the service's status line."""

    def __init__(self, lines: StatusLines, service: str) -> None:
        super().__init__(sys.stderr)
        self._lines, self._service = lines, service
        self.base_events: list[dict[str, Any]] = []
        lines.set_status(service, "building", "yellow")

    def show_upload(self, chunks: Iterable[bytes], total: int) -> Iterator[bytes]:
        done = 0
        for batch in batch_chunks(chunks):
            self._lines.set_status(
                self._service, f"sending {format_progress_bar(done, total)}", "yellow", transient=True
            )
            done += len(batch)
            yield batch

    def handle_event(self, event: dict[str, Any]) -> None:
        if event.get("type") == "Base":
            self.base_events.append(event)
            return
        self._lines.record_build_event(event)
        super().handle_event(event)

    def print_line(self, line: str) -> None:
        self._lines.print_above(line)


class _PlainServiceBuildDisplay(_ServiceBuildDisplay, PlainBuildDisplay):
    """Prints every step with its output, as `shoal build --progress plain` does."""


class _OneLineBuildDisplay(_ServiceBuildDisplay):
    """Shows the current step. Only the output of a failed step is printed."""

    def on_step_start(self, step: BuildStepProgress) -> None:
        self._lines.set_status(self._service, f"building {step.name}", "yellow", transient=True)

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None:
        if failure:
            self._lines.print_above("\n".join(["------", f" > {step.name}:", *step.lines, "------"]))

    def on_message(self, text: str) -> None: ...
