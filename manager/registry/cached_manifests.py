"""Distinguishes the manifests that the pull-through cache fetched from those that somebody pushed."""

from __future__ import annotations

from common.model import RegistryManifest, RegistryTag
from manager.store.base import StoreView


def is_cached_manifest(view: StoreView, manifest: RegistryManifest) -> bool:
    """Return whether only the cache has stored the manifest.

    Releases before 0.8.0 did not record that. Their tags prove it, because only a pushed tag names a node, and an index proves it
    for its children. Any other manifest of theirs counts as pushed.
    """
    tags = view.find(RegistryTag, "manifest", manifest.id)
    if any(tag.node for tag in tags):
        return False
    if manifest.is_cached is not None:
        return manifest.is_cached
    if tags:
        return True
    indexes = view.find(RegistryManifest, "names", manifest.id)
    return bool(indexes) and all(is_cached_manifest(view, index) for index in indexes)
