"""Builds the images of services with `build`, and pushes them to the cluster's registry so that every node can pull them."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import image_api_path as image_path
from cli.build.directory import DockerfileNotFound
from cli.build.request import stream_build
from cli.compose.find import ComposeProject
from cli.credentials import encode_auth_header
from cli.image_digest import resolve_image_digest
from cli.show.build import BuildDisplay, BuildStepProgress
from cli.show.progress import format_progress_bar
from cli.show.status_area import StatusLines
from cli.stack.build_config import ServiceImageBuild, plan_builds
from cli.stack.node import DeployTargetNode
from cli.stack.request import build_deployment, send_deployment
from cli.stack.shared_images import built_image_name, find_image_building_services, find_required_builders
from common.compose.errors import ComposeError
from common.compose.images import UNBUILT_DIGEST
from common.compose.names import is_stack_repository
from common.notation.references import split_image_reference
from common.text.image_reference import DEFAULT_DOMAIN, parse_reference

EXIT_BUILD_FAILED = 17  # same code as Docker Compose


def build_project_images(
    node: DeployTargetNode, project: ComposeProject, lines: StatusLines
) -> dict[str, tuple[str, str]]:
    """Build and push the project's images, and return (image, digest) by service.

    The digest is "" if the image is not pushed, which happens only on a single node. Raises CliError before building anything if the
    managers reject the compose file.
    """
    if not (builds := plan_builds(project)):
        return {}
    registry, client = _push_registry(node, builds), node.client
    results: dict[str, tuple[str, str]] = {}
    images = {name: str(service.get("image") or "") for name, service in project.compose["services"].items()}
    shared = find_image_building_services(project)
    # With a pin, the daemon skips the registry.
    unbuilt = {name: (image, "") for name, image in images.items() if name not in shared}
    unbuilt |= {name: (target_image_name(node, project, name), UNBUILT_DIGEST) for name in builds}
    send_deployment(node, project, build_deployment(node, project, unbuilt), dry_run=True)
    built: list[tuple[ServiceImageBuild, str, str]] = []  # each distinct build, its image ID and its first service
    published: dict[tuple[str, str], tuple[str, str]] = {}  # by image name and ID
    for name, build in builds.items():
        image, build = target_image_name(node, project, name), build.with_context_images(images)
        id, first = next(((id, first) for other, id, first in built if other == build), ("", ""))
        if id:  # services may share one `build`
            _tag_image(client, images[first], image)
        else:
            with _reporting_build_errors(project, name):
                id = _build_image(client, build, image, _OneLineBuildDisplay(lines, name))
            built.append((build, id, name))
        results[name] = published[image, id] = published.get((image, id)) or (
            _push_image(client, image, name, lines) if registry else _tag_with_image_id(client, image, id)
        )
        # The deploy role cannot refer to an image by its ID.
        images[name] = f"{split_image_reference(image)[0]}@{results[name][1]}" if node.confines_images else id
        lines.set_status(name, f"{'pushed' if registry else 'built'} {image}")
    lines.finish()
    return results


def find_built_images(node: DeployTargetNode, project: ComposeProject) -> dict[str, tuple[str, str]]:
    """Return (image, digest) by service from earlier builds. Raises CliError if an image was never built."""
    if not (builds := plan_builds(project)):
        return {}
    registry = _push_registry(node, builds)
    results = {}
    for name in find_required_builders(project):
        image = target_image_name(node, project, name)
        if (result := _find_built_image(node.client, image, in_registry=bool(registry))) is None:
            published = project.compose["services"][name].get("image")
            lookup = f", and {published} was not found" if published else ""
            raise CliError(
                f"service {name} has no image: {image} has not been built{lookup}. Run again without --no-build",
                EXIT_BUILD_FAILED,
            )
        results[name] = result
    return results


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


def _push_registry(node: DeployTargetNode, builds: Collection[str]) -> str:
    """Return the registry to push to, or "" to keep images local. Raises CliError if other nodes could not pull them."""
    if not node.registry and not node.is_only_node:
        raise CliError(
            f"cannot distribute the image of service {next(iter(builds))} to other nodes because the registry is "
            "disabled on this node: start the daemon with --registry localhost:5000",
            EXIT_BUILD_FAILED,
        )
    return node.registry


def _find_built_image(client: DaemonClient, image: str, *, in_registry: bool) -> tuple[str, str] | None:
    if in_registry:
        digest = resolve_image_digest(client, image).get("Digest")
        return (image, digest) if digest else None
    try:
        return _tag_with_image_id(client, image, client.get(image_path(image, "json"))["Id"])
    except ApiError as error:
        if error.status != 404:
            raise
        return None


def target_image_name(node: DeployTargetNode, project: ComposeProject, service: str) -> str:
    """Return the name of a service's image, with any registry from the compose file replaced by the cluster's."""
    ref = parse_reference(built_image_name(project, service)).with_default_tag()
    path = ref.path.removeprefix("library/") if ref.domain == DEFAULT_DOMAIN else ref.path
    if node.confines_images and not is_stack_repository(path, project.name):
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
            project.compose.format_error(ComposeError(f"services.{service}.build", reason)), EXIT_BUILD_FAILED
        ) from None


def _build_image(client: DaemonClient, build: ServiceImageBuild, image: str, display: BuildDisplay) -> str:
    id = ""
    query = build.query | {
        "t": [image, *build.query["t"]],
        "collectible": not build.query["t"],
    }  # other tags are the user's
    with stream_build(client, query, build.sources) as events:
        for event in events:
            if event.get("error"):
                raise CliError(str(event["error"]), EXIT_BUILD_FAILED)
            id = (event.get("aux") or {}).get("ID") or id
            display.handle_event(event)
    return id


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


def _tag_image(client: DaemonClient, source: str, image: str) -> None:
    repository, tag = split_image_reference(image)
    client.post(image_path(source, "tag"), repo=repository, tag=tag, collectible=True)


def _tag_with_image_id(client: DaemonClient, image: str, id: str) -> tuple[str, str]:
    """Tag a local image with its ID prefix, so that a changed image gets a new name. Return (name, "")."""
    repository, _ = split_image_reference(image)
    tag = id.partition(":")[2][:12]
    client.post(image_path(image, "tag"), repo=repository, tag=tag, collectible=True)
    return f"{repository}:{tag}", ""


class _OneLineBuildDisplay(BuildDisplay):
    """Shows a build's current step on one status line. The output of a failed step is printed permanently."""

    def __init__(self, lines: StatusLines, service: str) -> None:
        super().__init__(sys.stderr)
        self._lines, self._service = lines, service
        lines.set_status(service, "building", "yellow")

    def on_step_start(self, step: BuildStepProgress) -> None:
        self._lines.set_status(self._service, f"building {step.name}", "yellow", transient=True)

    def on_step_end(self, step: BuildStepProgress, failure: str) -> None:
        if failure:
            self._lines.print_above("\n".join(["------", f" > {step.name}:", *step.lines, "------"]))

    def on_message(self, text: str) -> None: ...

    def print_line(self, line: str) -> None:
        self._lines.print_above(line)
