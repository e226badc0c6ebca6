"""Stores unpacked layers. Images share one copy per chain id. Deletion is left to worker/images/garbage.py.

A chain id identifies a layer together with all layers below it (OCI image specification).
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from common.errors import InvalidArgument
from common.fs.durable import fsync_directory, write_file_atomically
from worker.images.erofs import FORMAT_FILES
from worker.images.job_types import CommitLayerJob, ExtractLayerJob, HashedFile, LayerDestination, LayerJob
from worker.images.jobs import JobInput, run_subprocess_job
from worker.images.layer_io import GZIP_LAYER
from worker.images.layout import ImageStorageLayout, remove_tree, translate_disk_full
from worker.images.pins import GcPinSet

_LINK_ALPHABET = "abcdefghijklmnopqrstuvwxyz0123456789"


class Layer(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a stored layer.

    `size` is the total bytes of its files. `digest`, `blob_size` and `media_type` describe the blob that holds its tar. `link` is
    its short name for mount options, and `form` is its storage format (files or erofs).
    """

    chain: str
    parent: str  # chain id of the layer below, empty for the lowest
    diff_id: str
    digest: str
    media_type: str
    blob_size: int
    size: int
    link: str
    form: str = FORMAT_FILES


def chain_ids(diff_ids: Sequence[str]) -> list[str]:
    """Return the chain id of each layer, lowest first."""
    chains: list[str] = []
    for diff_id in diff_ids:
        chains.append(_chain_id(chains[-1] if chains else "", diff_id))
    return chains


class DigestMismatch(InvalidArgument):
    """A blob's content does not match its digest."""


class LayerStore:
    def __init__(self, layout: ImageStorageLayout) -> None:
        self._layout = layout
        self._layers: dict[str, Layer] = {}
        self._format = FORMAT_FILES

    def load_layers(self, layer_format: str) -> None:
        """Load all complete layers (those not named tmp-*) and set the format for new ones."""
        self._format = layer_format
        for record in self._layout.layers.glob("*/layer.json"):
            if record.parent.name.startswith("tmp-"):
                continue  # the daemon died just before renaming it
            layer = msgspec.json.decode(record.read_bytes(), type=Layer)
            self._layers[layer.chain] = layer
        links = {layer.link for layer in self._layers.values()}
        for link in self._layout.links.iterdir():
            if link.name not in links and link.name != "init":
                link.unlink()

    def __contains__(self, chain: str) -> bool:
        return chain in self._layers

    def all(self) -> list[Layer]:
        return list(self._layers.values())

    def get(self, chain: str) -> Layer:
        return self._layers[chain]

    def diff_dir(self, chain: str) -> Path:
        """Return the directory with the layer's files. For an EROFS layer, it is populated only while mounted."""
        return self._layout.diff_dir(chain)

    async def create_from_tar(self, pins: GcPinSet, parent: str, source: AsyncIterator[bytes]) -> Layer:
        """Create a layer from `source` (a tar, optionally compressed) on top of the chain `parent`, which `pins` must pin.

        The new layer is pinned too.
        """

        def make_job(destination: LayerDestination) -> LayerJob:
            return ExtractLayerJob(do="layer", max_bytes=self._layout.free_bytes(), source=None, **destination)

        return await self._create_with_job(pins, make_job, parent, source, "")

    async def create_from_file(self, pins: GcPinSet, parent: str, file: Path, *, digest: str, diff_id: str) -> Layer:
        """Like `create_from_tar`, for a synced file whose `digest` was computed while it was written. The file may become the blob.

        Raises InvalidArgument if the layer does not match `diff_id`.
        """

        def make_job(destination: LayerDestination) -> LayerJob:
            source = HashedFile(path=str(file), digest=digest)
            return ExtractLayerJob(do="layer", max_bytes=self._layout.free_bytes(), source=source, **destination)

        return await self._create_with_job(pins, make_job, parent, file, diff_id)

    async def commit(self, hold: GcPinSet, parent: str, upper: Path) -> Layer:
        """Create a layer from an overlay's upper directory."""

        def make_job(destination: LayerDestination) -> LayerJob:
            return CommitLayerJob(do="commit", upper=str(upper), **destination)

        return await self._create_with_job(hold, make_job, parent, None, "")

    async def create_from_download(
        self, pins: GcPinSet, parent: str, blob: Path, sizes: AsyncIterator[bytes], *, digest: str, diff_id: str
    ) -> Layer:
        """Create a layer from a blob that is still downloading to the file `blob`, then move that file into the store.

        `sizes` reports how many bytes are available (see `read_growing_file`). Raises DigestMismatch if the blob does not match
        `digest`.
        """

        def make_job(destination: LayerDestination) -> LayerJob:
            destination["blob"] = str(blob)
            return ExtractLayerJob(do="pulled", max_bytes=self._layout.free_bytes(), source=None, **destination)

        return await self._create_with_job(pins, make_job, parent, sizes, diff_id, digest=digest)

    async def _create_with_job(
        self,
        pins: GcPinSet,
        make_job: Callable[[LayerDestination], LayerJob],
        parent: str,
        source: JobInput,
        diff_id: str,
        *,
        digest: str = "",
    ) -> Layer:
        with translate_disk_full("the layer"):
            temp_dir = self._layout.create_temp_layer_dir()
        try:
            job = make_job(
                LayerDestination(folder=str(temp_dir / "diff"), blob=str(temp_dir / "blob"), form=self._format)
            )
            result = await run_subprocess_job(job, source)
            if digest and result["digest"] != digest:
                raise DigestMismatch(
                    f"filesystem layer verification failed for digest {digest}: got {result['digest']}"
                )
            if diff_id and result["diff_id"] != diff_id:
                raise InvalidArgument(
                    f"layer diff ID mismatch: got {result['diff_id']}, but the image config specifies {diff_id}"
                )
            chain = _chain_id(parent, result["diff_id"])
            fields = {"chain": chain, "parent": parent, "link": self.new_link_name(), "form": self._format}
            layer = msgspec.convert({**result, **fields}, Layer)
            pins.add(chain, layer.digest)
            with translate_disk_full("the layer"):
                return await self._install(temp_dir, layer, Path(job["blob"]))
        finally:
            if temp_dir.exists():
                await remove_tree(temp_dir)

    async def create_from_extracted(
        self, pins: GcPinSet, parent: str, diff: Path, blob: Path, fields: dict[str, Any]
    ) -> Layer:
        """Create a layer by moving the extracted directory `diff` and its packed `blob` into the store.

        Both must already be synced to disk. If the layer exists, neither is moved. `fields` has the keys diff_id, digest, blob_size
        and size.
        """
        chain = _chain_id(parent, fields["diff_id"])
        pins.add(chain, fields["digest"])
        if chain in self._layers:
            return self._layers[chain]
        layer = msgspec.convert(
            {**fields, "chain": chain, "parent": parent, "media_type": GZIP_LAYER, "link": self.new_link_name()}, Layer
        )
        with translate_disk_full("the layer"):
            temp_dir = self._layout.create_temp_layer_dir()
            try:
                os.rename(diff, temp_dir / "diff")
                return await self._install(temp_dir, layer, blob)
            finally:
                if temp_dir.exists():
                    await remove_tree(temp_dir)

    async def _install(self, temp_dir: Path, layer: Layer, blob: Path) -> Layer:
        """Rename a finished layer into place. If the same layer is created concurrently, the first one wins."""
        await asyncio.to_thread(self._write_blob_and_record, temp_dir, layer, blob)
        if layer.chain in self._layers:
            return self._layers[layer.chain]
        os.symlink(f"../{layer.chain.removeprefix('sha256:')}/diff", self._layout.links / layer.link)
        os.rename(temp_dir, self._layout.layer_dir(layer.chain))
        self._layers[layer.chain] = layer
        await asyncio.to_thread(fsync_directory, self._layout.layers)
        return layer

    def _write_blob_and_record(self, temp_dir: Path, layer: Layer, blob: Path) -> None:
        os.rename(blob, self._layout.blob_path(layer.digest))
        (temp_dir / "blob").unlink(missing_ok=True)  # renaming does nothing if both are links to one file
        fsync_directory(self._layout.blobs)
        write_file_atomically(temp_dir / "layer.json", msgspec.json.encode(layer))

    def new_link_name(self) -> str:
        while os.path.lexists(self._layout.links / (name := "".join(secrets.choice(_LINK_ALPHABET) for _ in range(4)))):
            pass
        return name

    def unregister_for_deletion(self, chain: str) -> Path:
        """Remove the layer from the store immediately, and return a directory for the caller to delete."""
        layer = self._layers.pop(chain)
        trash = self._layout.temp_layer_path()
        os.rename(self._layout.layer_dir(chain), trash)
        (self._layout.links / layer.link).unlink(missing_ok=True)
        return trash


def _chain_id(parent: str, diff_id: str) -> str:
    return "sha256:" + hashlib.sha256(f"{parent} {diff_id}".encode()).hexdigest() if parent else diff_id
