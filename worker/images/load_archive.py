"""Implements `docker load` for Docker archives (manifest.json) and OCI layouts (index.json)."""

from __future__ import annotations

import posixpath
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from common.errors import InvalidArgument, NotFound
from common.text.image_reference import ImageReference, parse_reference
from worker.images.components import ImageStoreComponents
from worker.images.config import (
    CONFIG_TYPES,
    INDEX_TYPE,
    MANIFEST_TYPE,
    Descriptor,
    ImageConfig,
    Manifest,
    parse_image_config,
    without_nulls,
)
from worker.images.job_types import SplitArchiveJob
from worker.images.jobs import run_subprocess_job
from worker.images.layers import Layer, chain_ids
from worker.images.layout import remove_tree
from worker.images.pins import GcPinSet

_MAX_JSON_BYTES = 8 << 20  # limit for a manifest or config
_INDEX_TYPES = (INDEX_TYPE, "application/vnd.docker.distribution.manifest.list.v2+json")
_MANIFEST_TYPES = (MANIFEST_TYPE, "application/vnd.docker.distribution.manifest.v2+json")
_IMAGE_NAME, _REF_NAME = "io.containerd.image.name", "org.opencontainers.image.ref.name"


@dataclass(frozen=True)
class LoadedImage:
    """Reports an image that has been stored, with its names from the archive."""

    id: str
    names: tuple[ImageReference, ...]


@dataclass(frozen=True)
class ImageLoadProgress:
    """Reports progress on a layer, out of the `total` bytes of its archive member."""

    diff_id: str
    bytes_done: int
    total: int


@dataclass(frozen=True)
class ArchivedImage:
    """Describes an archived image that is validated but not yet stored. `members` are its layers' names in the archive."""

    config: bytes
    members: list[str]
    names: tuple[ImageReference, ...] = ()
    manifest: bytes = b""

    @property
    def diff_ids(self) -> list[str]:
        return parse_image_config(self.config).rootfs.diff_ids


class ImageArchive:
    """Provides access by name to the members of an uploaded archive, each stored in its own file."""

    def __init__(self, directory: Path, index: dict[str, Any]) -> None:
        self._directory = directory
        self._files: dict[str, dict[str, Any]] = index["files"]
        self._links: dict[str, str] = index["links"]

    def __contains__(self, name: str) -> bool:
        return self._resolve(name) in self._files

    def member(self, name: str) -> tuple[Path, str]:
        """Return the member's file and digest. Raises InvalidArgument if it does not exist."""
        entry = self._files.get(self._resolve(name))
        if entry is None:
            raise InvalidArgument(f"invalid image archive: referenced file {name!r} is missing")
        return self._directory / entry["file"], entry["digest"]

    def verified_blob(self, digest: str) -> Path:
        """Return the file of an OCI layout blob. Raises InvalidArgument if its content does not match `digest`."""
        path, actual = self.member(_blob_name(digest))
        if actual != digest:
            raise InvalidArgument(f"invalid image archive: blob {digest} is corrupt, its actual digest is {actual}")
        return path

    def read_json(self, name: str) -> bytes:
        path, _ = self.member(name)
        if path.stat().st_size > _MAX_JSON_BYTES:
            raise InvalidArgument(f"invalid image archive: {name!r} exceeds {_MAX_JSON_BYTES} bytes")
        return path.read_bytes()

    def _resolve(self, name: str) -> str:
        name = posixpath.normpath(name)
        for _ in range(8):
            if name not in self._links:
                break
            name = self._links[name]
        return name


class ImageLoader:
    def __init__(self, components: ImageStoreComponents) -> None:
        self._components = components

    async def load(
        self, pins: GcPinSet, body: AsyncIterator[bytes], accept: Callable[[ImageConfig], bool]
    ) -> AsyncGenerator[ImageLoadProgress | LoadedImage, None]:
        """Load an archive. Raises InvalidArgument if it is invalid; images loaded before a bad layer are kept."""
        tmp = self._components.layout.create_upload_dir()
        try:
            index = await run_subprocess_job(
                SplitArchiveJob(do="members", folder=str(tmp), max_bytes=self._components.layout.free_bytes()), body
            )
            archive = ImageArchive(tmp, index)
            for candidate in _select_images(read_archived_images(archive), accept):
                layers: list[Layer] = []
                async for progress in self._load_layers(pins, archive, candidate, layers):
                    yield progress
                image = await self._components.add_image(pins, candidate.config, layers, manifest=candidate.manifest)
                yield LoadedImage(image.id, candidate.names)
        finally:
            await remove_tree(tmp)

    async def _load_layers(
        self, pins: GcPinSet, archive: ImageArchive, candidate: ArchivedImage, layers: list[Layer]
    ) -> AsyncIterator[ImageLoadProgress]:
        """Append the image's layers to `layers`, lowest first, extracting only those that are not stored yet."""
        diff_ids = candidate.diff_ids
        for diff_id, chain, name in zip(diff_ids, chain_ids(diff_ids), candidate.members, strict=True):
            pins.add(chain)
            if chain in self._components.layers:
                layers.append(self._components.layers.get(chain))
                continue
            file, digest = archive.member(name)
            size = file.stat().st_size
            yield ImageLoadProgress(diff_id, 0, size)
            parent = layers[-1].chain if layers else ""
            layer = await self._components.layers.create_from_file(pins, parent, file, digest=digest, diff_id=diff_id)
            layers.append(layer)
            yield ImageLoadProgress(diff_id, size, size)


def _select_images(candidates: Sequence[ArchivedImage], accept: Callable[[ImageConfig], bool]) -> list[ArchivedImage]:
    """Return the accepted candidates. Raises NotFound if all of them are rejected."""
    selected = [candidate for candidate in candidates if accept(parse_image_config(candidate.config))]
    if candidates and not selected:
        raise NotFound("the archive contains no image for the requested platform")
    return selected


def read_archived_images(archive: ImageArchive) -> list[ArchivedImage]:
    """Return all images in the archive, validated. Raises InvalidArgument."""
    if "manifest.json" in archive:
        entries = _decode(archive.read_json("manifest.json"), list[_DockerImage])
        candidates = [_from_docker(archive, entry) for entry in entries]
    elif "index.json" in archive:
        candidates = [_from_oci(archive, entry) for entry in _image_entries(archive)]
    else:
        raise InvalidArgument("invalid image archive: it contains neither manifest.json nor index.json")
    for candidate in candidates:
        if len(candidate.diff_ids) != len(candidate.members):
            raise InvalidArgument(
                f"invalid image archive: the config lists {len(candidate.diff_ids)} layers, but the manifest lists {len(candidate.members)}"
            )
    return candidates


def _from_docker(archive: ImageArchive, entry: _DockerImage) -> ArchivedImage:
    names = tuple(parse_reference(name).with_default_tag() for name in entry.repo_tags or ())
    return ArchivedImage(archive.read_json(entry.config), entry.layers, names)


def _from_oci(archive: ImageArchive, entry: Descriptor) -> ArchivedImage:
    archive.verified_blob(entry.digest)
    data = archive.read_json(_blob_name(entry.digest))
    manifest = _decode(data, Manifest)
    if manifest.config.media_type not in CONFIG_TYPES:
        raise InvalidArgument(
            f"unsupported config media type {manifest.config.media_type!r} in archive: not a container image"
        )
    for blob in (manifest.config, *manifest.layers):
        archive.verified_blob(blob.digest)
    members = [_blob_name(layer.digest) for layer in manifest.layers]
    return ArchivedImage(
        archive.read_json(_blob_name(manifest.config.digest)), members, _annotated_references(entry), data
    )


class _DockerImage(msgspec.Struct, frozen=True, rename="pascal"):
    """Represents an entry of manifest.json."""

    config: str
    repo_tags: list[str] | None = None
    layers: list[str] = []


class _Index(msgspec.Struct, frozen=True):
    manifests: list[Descriptor]


def _image_entries(archive: ImageArchive) -> Iterator[Descriptor]:
    """Yield the image manifests of an OCI layout, expanding nested indexes and skipping entries whose blobs are absent."""
    pending = [(entry, entry.annotations) for entry in _decode(archive.read_json("index.json"), _Index).manifests]
    for _ in range(1000):
        if not pending:
            return
        entry, names = pending.pop(0)
        if _blob_name(entry.digest) not in archive:
            continue
        if entry.media_type in _INDEX_TYPES:
            inner = _decode(archive.read_json(_blob_name(entry.digest)), _Index).manifests
            pending += [(child, names) for child in inner if not _is_attestation(child)]
        elif entry.media_type in _MANIFEST_TYPES:
            yield msgspec.structs.replace(entry, annotations=names)
        else:
            raise InvalidArgument(f"unsupported media type {entry.media_type!r} in archive index: not an image")
    raise InvalidArgument("invalid image archive: the index has more than 1000 entries")


def _is_attestation(entry: Descriptor) -> bool:
    return entry.annotations.get("vnd.docker.reference.type") == "attestation-manifest"


def _annotated_references(entry: Descriptor) -> tuple[ImageReference, ...]:
    name = entry.annotations.get(_IMAGE_NAME) or entry.annotations.get(_REF_NAME, "")
    return (parse_reference(name).with_default_tag(),) if ":" in name or "/" in name else ()


def _blob_name(digest: str) -> str:
    return "blobs/" + digest.replace(":", "/", 1)


def _decode(data: bytes, kind: Any) -> Any:
    try:
        return msgspec.convert(without_nulls(msgspec.json.decode(data)), kind)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid index or manifest in image archive: {error}") from None
