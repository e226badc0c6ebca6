"""Determines who can authorize a confined user's access to an image that the node already has, possibly from another user."""

from __future__ import annotations

from enum import Enum, auto

from common.text.image_reference import ImageReference
from worker.images.catalog import StoredImage
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore


class ImageOrigin(Enum):
    LOCAL = auto()  # built, loaded or tagged on this node: it belongs to the stack that it is named after, if any
    PUBLIC = auto()  # pulled without credentials
    PRIVATE = auto()  # pulled with credentials: only its registry can authorize access


def find_image_origin(
    images: LocalImageStore, distribution: RegistryOperations, image: StoredImage, reference: ImageReference
) -> ImageOrigin:
    """Return how the image got the name `reference`, which must not be in the cluster registry."""
    catalog = images.components.catalog
    sources = [other for other in catalog.references(image.id) if other.digest]
    # The digest of an index names only the platform that was pulled last.
    if all(source.name != reference.name for source in sources) and not catalog.is_pulled_tag(reference):
        return ImageOrigin.LOCAL
    # Nodes pull from the cluster registry without credentials, which marks its images as public.
    is_in_cluster_registry = any(distribution.is_cluster_registry(source.domain) for source in sources)
    blobs = [image.id, *(layer.digest for layer in image.manifest.layers)]
    if all(map(images.components.blobs.is_public, blobs)) and not is_in_cluster_registry:
        return ImageOrigin.PUBLIC
    return ImageOrigin.PRIVATE
