"""Asks a manager which of this node's images a service or a rollback needs."""

from __future__ import annotations

from collections.abc import Sequence

from common.protocol.references import PruneCandidate, ReferenceQuery
from worker.images.catalog import ImageCatalog, StoredImage
from worker.membership.manager_api import LocalManagerClient
from worker.membership.references import fetch_referenced_names


async def fetch_needed_image_ids(
    manager: LocalManagerClient,
    catalog: ImageCatalog,
    images: Sequence[StoredImage],
    *,
    ignore_pinned_tags: bool = False,
) -> set[str]:
    """Return the IDs of the needed images. Raises Unavailable."""
    needed = await fetch_needed_image_names(manager, catalog, images, ignore_pinned_tags=ignore_pinned_tags)
    return set(needed.values())


async def fetch_needed_image_names(
    manager: LocalManagerClient,
    catalog: ImageCatalog,
    images: Sequence[StoredImage],
    *,
    ignore_pinned_tags: bool = False,
) -> dict[str, str]:
    """Like `fetch_needed_image_ids`, but map each name by which an image is needed to the image's ID."""
    ids_by_name = {
        str(name): stored.id
        for stored in images
        for name in (*image_id_forms(stored.id), *catalog.references(stored.id))
    }
    candidates = [PruneCandidate(name=name) for name in ids_by_name]
    query = ReferenceQuery(kind="image", candidates=candidates, ignore_pinned_tags=ignore_pinned_tags)
    names = await fetch_referenced_names(manager, query)
    return {name: ids_by_name[name] for name in names}


def image_id_forms(id: str) -> tuple[str, ...]:
    """Return the forms in which Docker prints an image ID, and in which a service may therefore name it."""
    hex_digits = id.removeprefix("sha256:")
    return id, hex_digits, hex_digits[:12]
