"""Checks the platform of a new container's image, with Docker's messages."""

from __future__ import annotations

from common.errors import NotFound
from common.reasons import ErrorCode
from worker.images.catalog import ImageCatalog
from worker.images.distribution import platforms


def check_image_platform(catalog: ImageCatalog, name: str, platform: str) -> list[str]:
    """Return warnings, or raise NotFound so that the client pulls the image. Raises InvalidArgument.

    As in Docker, a request without `platform` gets the local image, whatever its platform.
    """
    requested = platforms.parse_platform(platform) if platform else None
    if not name:
        return []
    config = catalog.find(name).config
    actual = platforms.platform_of(config)

    if requested:
        if platforms.is_built_for(config, requested):
            return []
        raise NotFound(
            f"image with reference {name} was found but does not match the specified platform: "
            f"wanted {requested}, actual: {actual}",
            ("image", name),
            code=ErrorCode.NO_SUCH_IMAGE,
        )

    if platforms.is_native(config):
        return []
    host = platforms.host_platform()
    return [
        f"The requested image's platform ({actual}) does not match the detected host platform ({host}) "
        "and no specific platform was requested"
    ]
