"""Pulls a project's images for `shoal compose pull`, without replacing any that was built on the node."""

from __future__ import annotations

from typing import Any

from cli.api.errors import ApiError, CliError
from cli.api.urls import image_api_path
from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.pull import pull_image
from cli.session import CliSession
from cli.stack.build.images import has_local_image, target_image_name
from cli.stack.checkout.shared_images import find_image_building_services, normalize_image_name
from cli.stack.deployed.node import DeployTargetNode
from common.notation.references import split_image_reference


def pull_services(
    session: CliSession,
    project: ComposeProject,
    *,
    quiet: bool,
    ignore_buildable: bool = False,
    ignore_failures: bool = False,
    policy: str | None = None,
) -> None:
    """Pull the selected services' images, except those that `pull_policy` excludes. Raises ApiError."""
    node = DeployTargetNode(session.client)
    for image, builder in _select_images(project, policy).items():
        if builder and ignore_buildable:
            continue
        is_latest = split_image_reference(image)[1] in ("", "latest")  # Compose pulls it even if it is present
        if policy == "missing" and not is_latest and has_local_image(node, image):
            continue

        if builder:
            _pull_buildable(node, project, builder, image, quiet=quiet)
            continue
        try:
            _pull(node, image, quiet=quiet)
        except ApiError as error:
            if not ignore_failures:
                raise
            _warn(f"cannot pull {image}: {error.reason}")


def _select_images(project: ComposeProject, policy: str | None) -> dict[str, str]:
    """Map each image to the service that can build it, or to ""."""
    services = project.compose["services"]
    shared = find_image_building_services(project)
    images: dict[str, str] = {}
    for name in project.only or services:
        service = services[name]
        builder = name if service.get("build") else shared.get(name, "")
        is_never_pulled = (policy or service.get("pull_policy")) == "never"
        is_always_built = builder and (policy or services[builder].get("pull_policy")) in ("build", "never")
        if service.get("image") and not (is_never_pulled or is_always_built):
            images.setdefault(str(service["image"]), builder)
    return images


def _pull_buildable(node: DeployTargetNode, project: ComposeProject, builder: str, image: str, *, quiet: bool) -> None:
    """A failure is only a warning, because `up` can build the image."""
    before = _inspect_local_image(node, image)
    if before and not _is_from_registry(before, image):
        _warn(f"not pulling {image}, which was built or loaded on this node: to replace it, run `shoal pull {image}`")
        return
    if not node.registry and _is_build_target(node, project, builder, image):
        _warn(f"not pulling {image}: without the cluster's registry, `shoal up` would take it for its own build")
        return

    try:
        _pull(node, image, quiet=quiet)
    except CliError as error:
        reason = error.reason if isinstance(error, ApiError) else error.message
        _warn(f"cannot pull {image}, so it must be built with `shoal compose build {builder}`: {reason}")
        return
    if before and before.get("Id") != _inspect_local_image(node, image).get("Id"):
        _warn(f"{image} has changed: the next `shoal up` can deploy the new image, unless it builds {builder}")


def _pull(node: DeployTargetNode, image: str, *, quiet: bool) -> None:
    repository, tag = split_image_reference(image)
    pull_image(node.client, repository, tag or "latest", quiet=quiet)


def _inspect_local_image(node: DeployTargetNode, image: str) -> dict[str, Any]:
    try:
        details: dict[str, Any] = node.client.get(image_api_path(image, "json"))
    except ApiError:  # not found, or a deploy user, who cannot pull either
        return {}
    return details


def _is_from_registry(details: dict[str, Any], image: str) -> bool:
    """Return whether the local image was pulled from, or pushed to, the repository of `image`."""
    return _repository_of(image) in map(_repository_of, details.get("RepoDigests") or ())


def _repository_of(image: str) -> str:
    return normalize_image_name(split_image_reference(image)[0])


def _is_build_target(node: DeployTargetNode, project: ComposeProject, builder: str, image: str) -> bool:
    return normalize_image_name(image) == normalize_image_name(target_image_name(node, project, builder))


def _warn(text: str) -> None:
    echo(escape_control_chars(f"WARNING: {text}"), err=True)
