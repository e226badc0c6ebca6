"""Keeps commands that build nothing from running an image that was rolled back.

A rollback does not move tags, so the newest image of a tag can be one that its service no longer runs. An image that was never
deployed is still used, so that `compose build` or `pull` followed by `compose run` tries the next release.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.image_digest import resolve_image_digest
from cli.stack.checkout.shared_images import find_image_building_services, normalize_image_name
from cli.stack.deployed.deployed_images import Image, fetch_revisions
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name
from common.text.image_reference import parse_reference

if TYPE_CHECKING:
    from common.responses.stacks import RevisionJson


def replace_rolled_back_images(
    client: DaemonClient, project: ComposeProject, built: Mapping[str, Image]
) -> dict[str, Image]:
    """Return `built`, with the running image for each service whose newest image was deployed and then replaced."""
    revisions = fetch_revisions(client, project.name)
    if len(revisions) < 2:
        return {**built}

    builders = find_image_building_services(project)
    selected = {*(project.only or project.compose["services"]), *built}
    images = {**built}
    for key, running in fetch_running_images(client, project):
        if key not in selected:
            continue
        replaced = {*_recorded_images(revisions, key)} - {running}
        newest = built.get(key) or built.get(builders.get(key, key))
        if newest is None:
            newest = _resolve_moved_tag(client, project.compose["services"][key], running, replaced)
        if newest is None:
            continue

        images[key] = newest
        if _normalize(newest) in replaced:
            images[key] = _spell_like(newest, running)
            flag = "--build" if key in built or key in builders else "--pull always"
            note = f"{key}: using the deployed image, because the newest one was rolled back; pass {flag} to override"
            echo(escape_control_chars(note), err=True)
    return images


def fetch_running_images(client: DaemonClient, project: ComposeProject) -> Iterator[tuple[str, Image]]:
    """Yield each service's key and image. After an automatic rollback, that is not the current revision's image."""
    keys = {cluster_service_name(project.name, key): key for key in project.compose["services"]}
    for service in client.get("/services", filters={"label": [f"{STACK_LABEL}={project.name}"]}):
        spec = service["Spec"]
        if spec["Name"] in keys:
            name, _, digest = spec["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")
            yield keys[spec["Name"]], _normalize((name, digest))


def _recorded_images(revisions: list[RevisionJson], key: str) -> Iterator[Image]:
    for revision in revisions:
        if service := revision.get("Project", {}).get("services", {}).get(key):
            digest = revision.get("Images", {}).get(key, {}).get("Digest", "")
            yield _normalize((service.get("image", ""), digest))


def _resolve_moved_tag(
    client: DaemonClient, service: Mapping[str, Any], running: Image, replaced: set[Image]
) -> Image | None:
    """Return the newest image of a published tag, if the service runs that tag and has run other images of it."""
    name = str(service.get("image") or "")
    running_name, running_digest = running
    if service.get("pull_policy") == "always" or not running_digest or normalize_image_name(name) != running_name:
        return None
    if all(other != running_name for other, _ in replaced):
        return None
    digest = resolve_image_digest(client, name).get("Digest", "")
    return (name, digest) if digest and (running_name, digest) in replaced else None


def _normalize(image: Image) -> Image:
    name, digest = image
    return normalize_image_name(name), digest


def _spell_like(model: Image, image: Image) -> Image:
    """Return `image` under the name that a deploy would use, because another spelling would change the service."""
    name, digest = image
    if normalize_image_name(model[0]) == name:
        return model[0], digest
    return parse_reference(name).familiar_reference, digest
