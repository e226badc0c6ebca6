"""Pulls images, for `shoal pull` and for commands that need an image that is not available locally."""

from __future__ import annotations

from cli.api.client import DaemonClient
from cli.credentials import image_auth_headers
from cli.show.progress import print_progress_messages


def pull_image(
    client: DaemonClient, repository: str, tag: str, *, platform: str | None = None, quiet: bool = False
) -> None:
    """Pull an image, printing progress to stdout unless `quiet`. Raises ApiError."""
    query = {"fromImage": repository, "tag": tag or None, "platform": platform}
    headers = image_auth_headers(repository)
    with client.stream("POST", "/images/create", query=query, headers=headers) as response:
        print_progress_messages(response.iter_json(), quiet=quiet)
