"""A service's image is pinned to the digest that its tag means now, so that all tasks run the same, also when the tag moves."""

from __future__ import annotations

from typing import Any

from cli.api.client import Client
from cli.api.errors import ApiError
from cli.api.urls import quote
from cli.credentials import image_auth_headers
from cli.flags import grammar
from cli.flags.field import set_path
from cli.service.collections import get_path
from cli.service.scalars import CONTAINER_SPEC
from common.compose.images import pin_from_distribution
from common.errors import InvalidArgument
from common.reference import parse_reference


def pin_image(client: Client, spec: dict[str, Any]) -> None:
    """Name the image as it is stored, with its tag, and the digest and the platforms that this means now; warn where nobody tells them."""
    given = get_path(spec, f"{CONTAINER_SPEC}.Image") or ""
    try:
        reference = parse_reference(given).with_default_tag()
    except InvalidArgument:
        return  # the manager says what is wrong with it
    image = reference.familiar
    set_path(spec, f"{CONTAINER_SPEC}.Image", image)
    if reference.digest or given.startswith("sha256:"):
        return
    if found := resolve_image_digest(client, image):
        set_path(spec, f"{CONTAINER_SPEC}.Image", f"{image}@{found['Digest']}")
        if found["Platforms"]:
            set_path(spec, "TaskTemplate.Placement.Platforms", found["Platforms"])
    else:
        warn_unpinned_image(image)


def resolve_image_digest(client: Client, image: str) -> dict[str, Any]:
    """A PinnedImage, as the daemon finds it for stacks, too; nothing where the image's registry does not tell."""
    try:
        path = f"/distribution/{quote(image, b'/:')}/json"
        with client.stream("GET", path, headers=image_auth_headers(image)) as response:
            return pin_from_distribution(response.json())
    except ApiError:
        return {}


def warn_unpinned_image(image: str) -> None:
    grammar.echo(
        f"image {image} could not be accessed on a registry to record its digest. Each node will access {image} "
        "independently, possibly leading to different nodes running different versions of the image.",
        err=True,
    )


def service_auth_headers(spec: dict[str, Any]) -> dict[str, str]:
    """The headers by which the managers get the account for the registry of a service's image."""
    return image_auth_headers(get_path(spec, f"{CONTAINER_SPEC}.Image") or "")
