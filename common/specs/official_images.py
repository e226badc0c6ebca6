"""Recognizes Docker Official Images, such as postgres and redis, whose tags move without any action of the user."""

from __future__ import annotations

from contextlib import suppress

from common.errors import InvalidArgument
from common.model import TaskSpec
from common.text.image_reference import DEFAULT_DOMAIN, ImageReference, parse_reference


def is_official_image(reference: ImageReference) -> bool:
    return reference.domain == DEFAULT_DOMAIN and reference.path.startswith("library/")


def pinned_official_image(template: TaskSpec) -> str:
    """Return the tasks' image if it is official and has a digest, or else ""."""
    image = template.container_spec.image if template.container_spec else ""
    with suppress(InvalidArgument):
        if "@" in image and is_official_image(parse_reference(image)):
            return image
    return ""
