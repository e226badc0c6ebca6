"""Finds the images of a compose service, and pins an image name to its current digest at deploy time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, Final

# With these policies, tasks run the image that their node has under the tag, so the tag is not pinned.
LOCAL_PULL_POLICIES = ("never", "missing")
UNBUILT_DIGEST = "sha256:" + "0" * 64  # stands for an image that a planned deploy has yet to build
# The values of `Deployment.moved_tags`, which apply to services with data.
FOLLOW_ALL: Final = "follow"
KEEP_FOR_DATA: Final = "keep official"  # the value dates from when only Docker Official Images were kept


class BaseMode(StrEnum):
    """Selects how a service's build treats its base images (worker/builder/base_images.py)."""

    CURRENT = "current"  # check the tags that only builds have pulled
    REFRESH = "refresh"  # also check those that a user has pulled
    KEEP = "keep"  # stay on the recorded bases
    KEEP_LOCAL = "keep local"  # stay on the node's tags, because no bases are recorded
    LOCAL = "local"  # use the node's tags without a request, because it is unknown whether the service has data


def pinned_image_from_distribution(distribution: Mapping[str, Any]) -> dict[str, Any]:
    """Build a PinnedImage from the response of GET /distribution/{name}/json.

    The architecture `arm` is left empty, because nodes report a versioned name that would not match it.
    """
    platforms = [
        {"Architecture": "" if p.get("architecture") == "arm" else p.get("architecture", ""), "OS": p.get("os", "")}
        for p in distribution.get("Platforms") or ()
    ]
    return {"Digest": distribution["Descriptor"]["digest"], "Platforms": platforms}


def is_image_mount(volume: object) -> bool:
    return isinstance(volume, dict) and volume.get("type") == "image"


def mounted_image_names(service: Mapping[str, Any]) -> list[str]:
    """Return the images in a compose service's `volumes`, which need not be valid."""
    volumes = service.get("volumes")
    if not isinstance(volumes, list):
        return []
    return [str(volume.get("source") or "") for volume in volumes if is_image_mount(volume)]


def code_input_key(service: str) -> str:
    """Return the key of a published image's code digest in `build_inputs`."""
    return f"{service}/code"


def build_input_keys(services: Iterable[str]) -> list[str]:
    return [key for service in services for key in (service, code_input_key(service))]
