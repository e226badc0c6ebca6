"""Tracks image records and tags, in memory and on disk. Blob and layer contents are stored elsewhere."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime

import msgspec

from common.errors import Conflict, NoSpace, NotFound
from common.fs.durable import write_file_atomically
from common.model.container import ContainerConfig
from common.model.image_collection import ImageCollectionState
from common.reasons import ErrorCode
from common.text.image_reference import ImageReference, parse_reference
from worker.images.base import Image
from worker.images.config import ImageConfig, Manifest, now, parse_image_config, parse_manifest
from worker.images.layers import LayerStore, chain_ids
from worker.images.layout import ImageStorageLayout, translate_disk_full

_ID_PATTERN = re.compile(r"(?:sha256:)?([a-f0-9]{1,64})")


class ImageCommitSource(msgspec.Struct, frozen=True, kw_only=True):
    """Records the source container of a `docker commit` and the config passed to that commit."""

    container: str
    config: ContainerConfig


class ImageRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the image metadata that is not in its config. `manifest` is a blob digest and `parent` is an image id.

    `collection` is set while only deploys and tasks have pulled, built, tagged or pushed the image (worker/disk/image_collector.py).
    `pulled_at` is when a user last pulled it by tag, which lets a service with data switch to it (manager/stacks/deploys/moved_tags.py).
    `authorized_stacks` have proved their access to a private image (worker/agent/images/image_access.py).
    `pulled_tags` were last pointed at the image by a pull, rather than by a build, a load or a user. Some may have moved on since.
    `build_names` are the references under which builds have pulled the image, and which no user has set since.
    `source_blobs` are kept for other nodes, by repository: its manifest and layer blobs, if `manifest` lists another compression.
    `preview_id` identifies the preview whose build created the image (worker/builder/previews.py).
    """

    id: str
    manifest: str
    parent: str = ""
    tagged_at: datetime | None = None
    pulled_at: datetime | None = None
    commit_source: ImageCommitSource | None = msgspec.field(name="committed", default=None)
    collection: ImageCollectionState | None = None
    authorized_stacks: tuple[str, ...] = ()
    pulled_tags: tuple[str, ...] = ()
    source_blobs: dict[str, tuple[str, ...]] = {}
    preview_id: str = ""
    build_names: tuple[str, ...] = ()


class StoredImage:
    """Combines an image's record with its parsed config and manifest."""

    def __init__(self, record: ImageRecord, config: ImageConfig, manifest: Manifest) -> None:
        self.record = record
        self.config = config
        self.manifest = manifest
        self.chains = chain_ids(config.rootfs.diff_ids)

    @property
    def id(self) -> str:
        return self.record.id

    @property
    def source_blobs(self) -> set[str]:
        return {digest for digests in self.record.source_blobs.values() for digest in digests}


class ImageCatalog:
    def __init__(self, layout: ImageStorageLayout, layers: LayerStore) -> None:
        self._layout = layout
        self._layers = layers
        self._images: dict[str, StoredImage] = {}
        self._tags: dict[str, str] = {}  # complete reference (with tag or digest) → image id
        self._references_by_image: dict[str, dict[str, ImageReference]] = {}  # image id → parsed references
        self.collectible_image_added = asyncio.Event()

    def load_records(self) -> None:
        """Load records and tags from disk, deleting records whose blobs or layers are missing."""
        for path in self._layout.records.glob("*.json"):
            record = msgspec.json.decode(path.read_bytes(), type=ImageRecord)
            if stored := self._load_image(record):
                self._images[record.id] = stored
            else:
                path.unlink()
        if self._layout.tags.exists():
            tags = msgspec.json.decode(self._layout.tags.read_bytes(), type=dict[str, str])
            for name, image in tags.items():
                if image in self._images:
                    self._index_reference(name, image)

    def _load_image(self, record: ImageRecord) -> StoredImage | None:
        try:
            config = parse_image_config(self._layout.blob_path(record.id).read_bytes())
            manifest = parse_manifest(self._layout.blob_path(record.manifest).read_bytes())
        except FileNotFoundError:
            return None
        stored = StoredImage(record, config, manifest)
        return stored if all(chain in self._layers for chain in stored.chains) else None

    def __iter__(self) -> Iterator[StoredImage]:
        return iter(tuple(self._images.values()))

    def __contains__(self, image: str) -> bool:
        return image in self._images

    def __getitem__(self, image: str) -> StoredImage:
        return self._images[image]

    def add(self, stored: StoredImage) -> None:
        """Durably register a new image. Its blobs and layers must already be stored."""
        self._write_record(stored.record)
        self._images[stored.id] = stored
        if stored.record.collection:
            self.collectible_image_added.set()

    def remove(self, image: str) -> None:
        """Delete an image's record and its remaining references. This works on a full disk."""
        self._layout.image_record_path(image).unlink(missing_ok=True)
        del self._images[image]
        if names := self._references_by_image.pop(image, None):
            for name in names:
                del self._tags[name]
            with suppress(NoSpace):  # `load_records` skips the references of missing images
                self._write_tags(self._tags)

    def record_use(self, image: str, *, collectible: bool) -> None:
        """Record that an operation wants the image. Unless it is `collectible`, the image is the user's from now on."""
        stored = self._images[image]
        if (state := stored.record.collection) is None:
            return
        if not collectible:
            record = msgspec.structs.replace(stored.record, collection=None)
            self._write_record(record)
            stored.record = record
        elif state.unneeded_since is not None:
            self.set_collection_state(image, ImageCollectionState())
            self.collectible_image_added.set()

    def set_collection_state(self, image: str, state: ImageCollectionState) -> None:
        """Update a collectible image. On a full disk, which is when collection matters most, the state is kept in memory only."""
        stored = self._images[image]
        if state != stored.record.collection:
            stored.record = msgspec.structs.replace(stored.record, collection=state)
            with suppress(NoSpace):
                self._write_record(stored.record)

    def authorize_stack(self, image: str, stack: str) -> None:
        """Record that the stack has access to the image. On a full disk, this is kept in memory only."""
        stored = self._images.get(image)
        if stored is not None and stack not in stored.record.authorized_stacks:
            stacks = (*stored.record.authorized_stacks, stack)
            stored.record = msgspec.structs.replace(stored.record, authorized_stacks=stacks)
            with suppress(NoSpace):
                self._write_record(stored.record)

    def revoke_stack(self, stack: str) -> None:
        """Undo `authorize_stack` for all images."""
        for stored in self._images.values():
            if stack in stored.record.authorized_stacks:
                stacks = tuple(other for other in stored.record.authorized_stacks if other != stack)
                stored.record = msgspec.structs.replace(stored.record, authorized_stacks=stacks)
                with suppress(NoSpace):
                    self._write_record(stored.record)

    def add_source_blobs(self, image: str, repository: str, digests: Iterable[str]) -> None:
        """Keep a repository's blobs for as long as the image exists. On a full disk, this is recorded in memory only."""
        stored = self._images[image]
        known = stored.record.source_blobs.get(repository, ())
        if added := sorted(set(digests).difference(known)):
            source_blobs = {**stored.record.source_blobs, repository: (*known, *added)}
            stored.record = msgspec.structs.replace(stored.record, source_blobs=source_blobs)
            with suppress(NoSpace):
                self._write_record(stored.record)

    def _write_record(self, record: ImageRecord) -> None:
        with translate_disk_full("the image"):
            write_file_atomically(self._layout.image_record_path(record.id), msgspec.json.encode(record))

    def references(self, image: str) -> list[ImageReference]:
        """Return the image's references: tags first, then digests, each sorted."""
        names = self._references_by_image.get(image, {})
        return [names[name] for name in sorted(names, key=lambda name: ("@" in name, name))]

    def repository_digests(self, reference: ImageReference) -> frozenset[str]:
        """Return the digests that the reference's image has in the same repository. Raises NotFound."""
        others = self.references(self.find(str(reference)).id)
        return frozenset(other.digest for other in others if other.digest and other.name == reference.name)

    def is_unpublished_tag(self, reference: ImageReference) -> bool:
        """Return whether the reference's tag names an image that has no digest in its repository, such as a local build."""
        try:
            return bool(reference.tag) and not self.repository_digests(reference._replace(digest=""))
        except NotFound:
            return False

    def is_unpublished_build(self, reference: ImageReference) -> bool:
        """Return whether the reference's tag names an image that a deploy has built here, and not pushed under that name."""
        if not self.is_unpublished_tag(reference) or reference.digest:
            return False
        return self.find(str(reference)).record.collection is not None

    def digest_references(self) -> Iterator[tuple[ImageReference, StoredImage]]:
        for image, references in self._references_by_image.items():
            yield from ((reference, self._images[image]) for reference in references.values() if reference.digest)

    def referenced_digests(self) -> Iterator[str]:
        """Return the digests of all manifests and indexes that digest references point to."""
        return (name.partition("@")[2] for name in self._tags if "@" in name)

    def repository_tags(self, text: str) -> list[ImageReference]:
        """Return the sorted tags of the repository `text`, or an empty list if `text` is not a bare repository name."""
        if _normalize_id(text) != text or (parsed := parse_reference(text)).tag or parsed.digest:
            return []
        names = map(parse_reference, sorted(self._tags))
        return [name for name in names if name.name == parsed.name and not name.digest]

    def tag(self, reference: ImageReference, image: str, *, collectible: bool = False, is_pulled: bool = False) -> None:
        """Point a reference at an image, moving it from any image that had it."""
        self.record_use(image, collectible=collectible)
        if not reference.digest:
            self._record_tag_origin(str(reference), image, is_pulled=is_pulled)
            if not (collectible and is_pulled):
                self._forget_build_name(image, str(reference))
        if self._tags.get(str(reference)) == image:
            return
        record = msgspec.structs.replace(self._images[image].record, tagged_at=now())
        self._write_tags({**self._tags, str(reference): image})
        self._index_reference(str(reference), image)
        self._images[image].record = record
        self._write_record(record)

    def _record_tag_origin(self, tag: str, image: str, *, is_pulled: bool) -> None:
        stored = self._images[image]
        if (tag in stored.record.pulled_tags) == is_pulled:
            return
        tags = [other for other in stored.record.pulled_tags if other != tag and self._tags.get(other) == image]
        if is_pulled:
            tags.append(tag)
        record = msgspec.structs.replace(stored.record, pulled_tags=tuple(tags))
        self._write_record(record)
        stored.record = record

    def is_pulled_tag(self, reference: ImageReference) -> bool:
        """Return whether the reference is a tag that got its current image from a registry."""
        image = self._tags.get(str(reference))
        return image is not None and str(reference) in self._images[image].record.pulled_tags

    def is_build_tag(self, reference: ImageReference) -> bool:
        """Return whether only builds and tasks have pulled the tag. No user has touched an image that is still collectible."""
        if not self.is_pulled_tag(reference):
            return False
        record = self._images[self._tags[str(reference)]].record
        return str(reference) in record.build_names or record.collection is not None

    def record_build_name(self, image: str, reference: ImageReference) -> None:
        """Record that a build has pulled the image under this name. On a full disk, this is kept in memory only."""
        stored = self._images[image]
        if str(reference) not in stored.record.build_names:
            names = (*stored.record.build_names, str(reference))
            stored.record = msgspec.structs.replace(stored.record, build_names=names)
            with suppress(NoSpace):
                self._write_record(stored.record)

    def _forget_build_name(self, image: str, name: str) -> None:
        stored = self._images[image]
        if name in stored.record.build_names:
            names = tuple(other for other in stored.record.build_names if other != name)
            record = msgspec.structs.replace(stored.record, build_names=names)
            self._write_record(record)
            stored.record = record

    def record_pull(self, image: str) -> None:
        record = msgspec.structs.replace(self._images[image].record, pulled_at=now())
        self._write_record(record)
        self._images[image].record = record

    def untag(self, reference: ImageReference) -> None:
        self._write_tags({name: image for name, image in self._tags.items() if name != str(reference)})
        self._index_reference(str(reference), "")

    def _write_tags(self, tags: dict[str, str]) -> None:
        with translate_disk_full("the tags"):
            write_file_atomically(self._layout.tags, msgspec.json.encode(tags))

    def _index_reference(self, name: str, image: str) -> None:
        """Update the in-memory indexes. An empty `image` removes the reference."""
        previous = self._tags.pop(name, "")
        if previous:
            del self._references_by_image[previous][name]
        if image:
            self._tags[name] = image
            self._references_by_image.setdefault(image, {})[name] = parse_reference(name)

    def find(self, text: str) -> StoredImage:
        """Return the image with this reference, id or unique id prefix. Raises NotFound with Docker's message."""
        text = _normalize_id(text)
        if text in self._images:
            return self._images[text]
        id_match = _ID_PATTERN.fullmatch(text)
        if not text.startswith("sha256:"):
            reference = parse_reference(text).with_default_tag()
            if image_id := self._id_by_reference(reference):
                return self._images[image_id]
        if id_match and (image_id := self._id_by_prefix(text, id_match[1])):
            return self._images[image_id]
        raise NotFound(f"No such image: {_display_name(text)}", ("image", text), code=ErrorCode.NO_SUCH_IMAGE)

    def _id_by_reference(self, reference: ImageReference) -> str:
        if reference.digest:
            tagless = ImageReference(reference.domain, reference.path, "", reference.digest)
            return self._tags.get(str(tagless), "")
        return self._tags.get(str(reference), "")

    def _id_by_prefix(self, text: str, prefix: str) -> str:
        matches = [image for image in self._images if image.startswith(f"sha256:{prefix}")]
        if len(matches) > 1:
            raise Conflict(f"ambiguous image ID {text!r} matches {len(matches)} images: use a longer prefix")
        return matches[0] if matches else ""

    def is_referenced_by_id(self, text: str, image: str) -> bool:
        """Return whether `text` identifies the image by its id rather than by a reference."""
        text = _normalize_id(text)
        id_match = _ID_PATTERN.fullmatch(text)
        return bool(id_match and image.startswith(f"sha256:{id_match[1]}") and self._id_by_name(text) != image)

    def _id_by_name(self, text: str) -> str:
        return "" if text.startswith("sha256:") else self._id_by_reference(parse_reference(text).with_default_tag())

    def to_image(self, stored: StoredImage) -> Image:
        names = self.references(stored.id)
        return Image(
            id=stored.id,
            tags=tuple(str(name) for name in names if not name.digest),
            digests=tuple(str(name) for name in names if name.digest),
            layers=tuple(stored.config.rootfs.diff_ids),
            config=stored.config.config,
            architecture=stored.config.architecture,
            os=stored.config.os or "linux",
            created=stored.config.created,
            size=self.size(stored),
            parent=stored.record.parent,
            history=tuple(stored.config.history),
        )

    def size(self, stored: StoredImage) -> int:
        return sum(self._layers.get(chain).size for chain in stored.chains)


def _normalize_id(text: str) -> str:
    """Add the "sha256:" prefix to a full hex id, so that it is not parsed as a name."""
    return f"sha256:{text}" if re.fullmatch(r"[a-f0-9]{64}", text) else text


def _display_name(text: str) -> str:
    return text if _ID_PATTERN.fullmatch(text) else str(parse_reference(text).with_default_tag().familiar_reference)
