"""Selects the image to record with a service's data, so that a moved tag does not replace it (manager/stacks/deploys/moved_tags.py)."""

from __future__ import annotations

from contextlib import suppress

from common.errors import InvalidArgument
from common.model import TaskSpec
from common.text.image_reference import parse_reference


def find_image_to_record(template: TaskSpec) -> str:
    """Return the image if it has a digest, which the data's next service may keep, or else ""."""
    image = template.container_spec.image if template.container_spec else ""
    with suppress(InvalidArgument):
        if parse_reference(image).digest:
            return image
    return ""
