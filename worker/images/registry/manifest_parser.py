"""Parses and validates OCI and Docker manifests and indexes. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from common.model.registry import MAX_REFERENCES
from common.protocol.registry_api import Blob
from worker.images.config import without_nulls
from worker.images.distribution.media import INDEX_TYPES, MANIFEST_TYPES, OCTET_STREAM
from worker.images.registry.errors import RegistryError
from worker.images.registry.names import is_digest

# no specific manifest type
_GENERIC_CONTENT_TYPES = (
    "",
    OCTET_STREAM,
    "application/json",
    "text/plain",
)
_FOREIGN_LAYER_MARKERS = (".foreign.", ".nondistributable.")  # layers that are not pushed


class Descriptor(msgspec.Struct, frozen=True, rename="camel", kw_only=True):
    media_type: str = ""
    digest: str
    size: int
    urls: list[str] | None = None


class _Document(msgspec.Struct, frozen=True, rename="camel", kw_only=True):
    schema_version: int = 0
    media_type: str = ""
    artifact_type: str | None = None
    config: Descriptor | None = None
    layers: list[Descriptor] | None = None
    manifests: list[Descriptor] | None = None
    subject: Descriptor | None = None
    annotations: dict[str, str] | None = None


class ManifestInfo(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a manifest's type and references. `subject` is a digest or empty; `artifact_type` is the value for the referrers API."""

    media_type: str
    artifact_type: str = ""
    blobs: list[Blob] = []
    children: list[str] = []
    subject: str = ""
    annotations: dict[str, str] = {}


def parse_manifest_info(data: bytes, content_type: str) -> ManifestInfo:
    """Parse a manifest that was sent with `content_type`. Raises RegistryError if it is invalid or of an unknown type."""
    try:
        document = msgspec.convert(without_nulls(msgspec.json.decode(data)), _Document)
    except msgspec.MsgspecError as error:
        raise RegistryError("MANIFEST_INVALID", f"failed to parse manifest: {error}") from None
    media_type = _media_type(document, content_type.partition(";")[0].strip())
    if document.schema_version != 2:
        raise RegistryError(
            "MANIFEST_INVALID", f"unsupported manifest schemaVersion {document.schema_version}: only 2 is supported"
        )
    info = _parse_index(document, media_type) if media_type in INDEX_TYPES else _parse_image(document, media_type)
    _validate_references(info)
    return info


def _media_type(document: _Document, declared: str) -> str:
    if declared in _GENERIC_CONTENT_TYPES:
        declared = document.media_type
    if declared not in (*MANIFEST_TYPES, *INDEX_TYPES):
        raise RegistryError(
            "MANIFEST_INVALID",
            f"unsupported manifest media type {declared or 'no media type'!r}: supported types are "
            f"{', '.join(MANIFEST_TYPES + INDEX_TYPES)}",
        )
    if document.media_type not in ("", declared):
        raise RegistryError(
            "MANIFEST_INVALID", f"manifest mediaType {document.media_type!r} does not match Content-Type {declared!r}"
        )
    return declared


def _parse_index(document: _Document, media_type: str) -> ManifestInfo:
    if document.manifests is None or document.layers is not None or document.config is not None:
        raise RegistryError(
            "MANIFEST_INVALID", "an index must have 'manifests', and must not have 'config' or 'layers'"
        )
    return ManifestInfo(
        media_type=media_type,
        artifact_type=document.artifact_type or "",
        children=_unique(entry.digest for entry in document.manifests),
        subject=document.subject.digest if document.subject else "",
        annotations=document.annotations or {},
    )


def _parse_image(document: _Document, media_type: str) -> ManifestInfo:
    if document.config is None or document.layers is None or document.manifests is not None:
        raise RegistryError(
            "MANIFEST_INVALID", "an image manifest must have 'config' and 'layers', and must not have 'manifests'"
        )
    blobs = [document.config, *(layer for layer in document.layers if not _is_foreign_layer(layer))]
    return ManifestInfo(
        media_type=media_type,
        artifact_type=document.artifact_type or document.config.media_type,
        blobs=[*{blob.digest: Blob(digest=blob.digest, size=blob.size) for blob in blobs}.values()],
        subject=document.subject.digest if document.subject else "",
        annotations=document.annotations or {},
    )


def _is_foreign_layer(layer: Descriptor) -> bool:
    return bool(layer.urls) and any(mark in layer.media_type for mark in _FOREIGN_LAYER_MARKERS)


def _unique(digests: Iterable[str]) -> list[str]:
    return [*dict.fromkeys(digests)]


def _validate_references(info: ManifestInfo) -> None:
    digests = [*(blob.digest for blob in info.blobs), *info.children, *filter(None, [info.subject])]
    invalid = [digest for digest in digests if not is_digest(digest)]
    if invalid or any(blob.size < 0 for blob in info.blobs):
        raise RegistryError(
            "MANIFEST_INVALID",
            "invalid descriptor in manifest: the digest must be sha256 or sha512, and the size must not be negative",
            *invalid,
        )
    if len(digests) > MAX_REFERENCES:
        raise RegistryError(
            "MANIFEST_INVALID",
            f"the manifest has {len(digests)} references, which exceeds the maximum of {MAX_REFERENCES}",
        )
