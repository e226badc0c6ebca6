"""Removes images that rebuilds have superseded on the build node, once no container uses them."""

from __future__ import annotations

from collections.abc import Mapping

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import image_api_path as image_path


class ImagePruner:
    def __init__(self, client: DaemonClient) -> None:
        self._client = client
        self._current_images: dict[str, tuple[str, str]] = {}  # service → (image name, ID)
        self._superseded = set[str]()

    def record_build(self, images: Mapping[str, tuple[str, str]]) -> None:
        """Record newly built images, given as (name, digest) by service."""
        for service, (name, _) in images.items():
            id = str(self._client.get(image_path(name, "json"))["Id"])
            old_name, old_id = self._current_images.get(service, (name, id))
            if old_id != id:
                self._superseded.add(old_id if old_name == name else old_name)
            self._current_images[service] = name, id

    def prune(self) -> None:
        """Remove the superseded images. Those still in use are retried on the next call."""
        for name in tuple(self._superseded):
            try:
                self._client.delete(image_path(name))
            except ApiError as error:
                if error.status != 404:
                    continue
            self._superseded.discard(name)
