"""Formats an image's manifest, platform and source repositories for the Engine API."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from worker.images.catalog import StoredImage
from worker.images.components import ImageStoreComponents


def manifest_descriptor(components: ImageStoreComponents, stored: StoredImage) -> dict[str, Any]:
    return {
        "mediaType": stored.manifest.media_type,
        "digest": stored.record.manifest,
        "size": components.blobs.path(stored.record.manifest).stat().st_size,
    }


def image_platform(stored: StoredImage) -> dict[str, str]:
    config = stored.config
    fields = {"architecture": config.architecture, "os": config.os or "linux", "os.version": config.os_version}
    return {name: text for name, text in (fields | {"variant": config.variant}).items() if text}


def image_identity_field(components: ImageStoreComponents, stored: StoredImage) -> dict[str, Any]:
    """Return the `Identity` field, which lists the repositories the image was pulled from or pushed to, or {} if there are none."""
    names = dict.fromkeys(name.name for name in components.catalog.references(stored.id) if name.digest)
    return {"Identity": {"Pull": [{"Repository": name} for name in names]}} if names else {}


def manifest_summary(
    components: ImageStoreComponents, stored: StoredImage, containers: Sequence[str]
) -> dict[str, Any]:
    """Return the Engine API's manifest summary for the image's single manifest. Sizes are in bytes."""
    target = manifest_descriptor(components, stored)
    content = target["size"] + stored.manifest.config.size + sum(layer.size for layer in stored.manifest.layers)
    unpacked = components.catalog.size(stored)
    return {
        "ID": stored.record.manifest,
        "Descriptor": target | {"platform": image_platform(stored)},
        "Available": True,
        "Kind": "image",
        "Size": {"Content": content, "Total": content + unpacked},
        "ImageData": {
            "Platform": image_platform(stored),
            "Containers": list(containers),
            "Size": {"Unpacked": unpacked},
            **image_identity_field(components, stored),
        },
    }
