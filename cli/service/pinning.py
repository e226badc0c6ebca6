"""Pins a service's image to its tag's current digest, so that all tasks run the same image even if the tag moves."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.credentials import image_auth_headers
from cli.escape import echo
from cli.flags.field import set_dotted_path
from cli.image_digest import resolve_image_digest
from cli.service.collections import get_dotted_path
from cli.service.scalars import CONTAINER_SPEC
from common.errors import InvalidArgument
from common.text.image_reference import parse_reference


def pin_image_digest(client: DaemonClient, spec: dict[str, Any]) -> None:
    """Normalize the spec's image name and add its current digest and platforms. Warn if the registry does not provide them."""
    name = get_dotted_path(spec, f"{CONTAINER_SPEC}.Image") or ""
    try:
        reference = parse_reference(name).with_default_tag()
    except InvalidArgument:
        return  # the manager reports the invalid name
    image = reference.familiar_reference
    set_dotted_path(spec, f"{CONTAINER_SPEC}.Image", image)
    if reference.digest or name.startswith("sha256:"):
        return
    if pin := resolve_image_digest(client, image):
        set_dotted_path(spec, f"{CONTAINER_SPEC}.Image", f"{image}@{pin['Digest']}")
        if pin["Platforms"]:
            set_dotted_path(spec, "TaskTemplate.Placement.Platforms", pin["Platforms"])
    else:
        warn_unpinned_image(image)


def warn_unpinned_image(image: str) -> None:
    echo(
        f"image {image} could not be accessed on a registry to record its digest. Each node will access {image} "
        "independently, possibly leading to different nodes running different versions of the image.",
        err=True,
    )


def service_registry_auth_headers(spec: dict[str, Any]) -> dict[str, str]:
    """Return the headers that pass the registry credentials for a service's image to the managers."""
    return image_auth_headers(get_dotted_path(spec, f"{CONTAINER_SPEC}.Image") or "")
