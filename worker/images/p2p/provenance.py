"""Records which blobs belong to which repository, because any registry can name a digest that it does not have.

A confined user's pull reuses only the blobs of its own repository. To find them on other nodes, each node also reports a blob to the
managers under its `scoped_digest`, which they index and grant like any other digest.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.text.image_reference import ImageReference
from worker.images.catalog import ImageCatalog, StoredImage
from worker.images.config import digest_of

MAX_RECORDED_DOWNLOADS = 10_000


def scoped_digest(repository: str, digest: str) -> str:
    """Return the name under which the managers index a repository's blob. Without a repository, that is the digest itself."""
    if not repository:
        return digest
    return digest_of(f"{repository}@{digest}".encode())


class BlobProvenance:
    """Attributes blobs to repositories, by their complete names.

    The durable record is an image's digest reference, which a confined pull adds only after it has verified all content. Downloads that
    are not yet part of an image are recorded in memory.
    """

    def __init__(self, catalog: ImageCatalog) -> None:
        self._catalog = catalog
        self._downloads: dict[tuple[str, str], None] = {}  # by repository and digest, oldest first

    def record_download(self, repository: str, digest: str) -> None:
        """Record that the repository has served all of the blob, directly or through other nodes."""
        self._downloads[repository, digest] = None
        if len(self._downloads) > MAX_RECORDED_DOWNLOADS:
            del self._downloads[next(iter(self._downloads))]

    def has_blob(self, repository: str, digest: str) -> bool:
        if (repository, digest) in self._downloads:
            return True
        return any(
            reference.name == repository and digest in _list_image_blobs(reference, image)
            for reference, image in self._catalog.digest_references()
        )

    def list_blobs(self) -> set[tuple[str, str]]:
        """Return each repository and digest. Some of these blobs may have been deleted."""
        blobs = set(self._downloads)
        for reference, image in self._catalog.digest_references():
            blobs.update((reference.name, digest) for digest in _list_image_blobs(reference, image))
        return blobs


def _list_image_blobs(reference: ImageReference, image: StoredImage) -> Iterator[str]:
    yield reference.digest
    yield image.record.manifest
    yield image.id
    yield from (layer.digest for layer in image.manifest.layers)
    yield from image.record.source_blobs.get(reference.name, ())
