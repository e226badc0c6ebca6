"""Recognizes the local images that do not satisfy a lookup by name, because they are for another platform."""

from __future__ import annotations

from common.errors import NotFound
from common.text.image_reference import parse_reference
from worker.images.catalog import ImageCatalog
from worker.images.distribution.platforms import is_native


def is_pulled_for_other_platform(catalog: ImageCatalog, name: str) -> bool:
    """Return whether the name's image is not for this node, and came from a registry, which may have a better one."""
    try:
        image = catalog.find(name)
    except NotFound:
        return False
    if is_native(image.config) or catalog.is_referenced_by_id(name, image.id):
        return False
    reference = parse_reference(name).with_default_tag()
    return bool(reference.digest) or catalog.is_pulled_tag(reference)
