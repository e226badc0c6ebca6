"""Looks up an image's digest in its registry, through the daemon and with the user's credentials."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import percent_encode
from cli.credentials import image_auth_headers
from common.compose.images import pinned_image_from_distribution


def distribution_api_path(image: str) -> str:
    return f"/distribution/{percent_encode(image, b'/:')}/json"


def resolve_image_digest(client: DaemonClient, image: str) -> dict[str, Any]:
    """Return an image's PinnedImage fields, as the daemon resolves them for stacks, or {} if the registry lookup fails."""
    try:
        with client.stream("GET", distribution_api_path(image), headers=image_auth_headers(image)) as response:
            return pinned_image_from_distribution(response.json())
    except ApiError:
        return {}
