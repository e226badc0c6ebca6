"""Removes layers and blobs that are not referenced by an image, a container or a running operation.

An unfinished pull holds a lease on its data for a limited time, so that the next attempt can resume. Unreferenced blobs that were
fetched for other nodes or clients are cached while space permits, and evicted least recently used first. No other module deletes
layers or blobs; code that drops a reference calls collect().
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.clock import file_age
from common.fs.durable import write_file_atomically
from worker.images.blobs import CACHED_MODE_BIT
from worker.images.catalog import ImageCatalog
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout, remove_tree, translate_disk_full
from worker.images.pins import GcPinTracker
from worker.images.retention import RetainedBlobs
from worker.images.rootfs import RootfsManager

_LEASE_TTL = 24 * 3600.0  # seconds


class _CachedBlob(NamedTuple):
    path: Path
    size: int
    last_used: float  # Unix seconds


@dataclass(eq=False)
class ImageGarbageCollector:
    """Collects unreferenced layers and blobs.

    The blob cache is limited to `cache_limit` bytes and to a tenth of the free space, counting the cache itself as free.
    """

    layout: ImageStorageLayout
    catalog: ImageCatalog
    layers: LayerStore
    roots: RootfsManager
    pins: GcPinTracker
    retained: RetainedBlobs
    build_cache_chains: Callable[[], Iterable[str]]
    cache_limit: int = 0

    def __post_init__(self) -> None:
        self.leases = ImagePullLeases(self.layout, self.pins)

    async def clean_up_on_start(self) -> None:
        """Remove uploads and temporary layers left by a crash, then everything that is unreferenced."""
        partials = self.layout.blobs.glob(".*.new")  # partially written blobs
        for path in (*self.layout.layers.glob("tmp-*"), *self.layout.uploads.iterdir(), *partials):
            await remove_tree(path)
        layer_dirs = {self.layout.layer_dir(layer.chain) for layer in self.layers.all()}
        for path in self.layout.layers.iterdir():
            if path not in layer_dirs and path.name not in ("l", "init"):
                await remove_tree(path)
        self.leases.expire()
        await self.collect()

    def cached_bytes(self) -> int:
        """Return the total bytes of unreferenced blobs that are kept as cache."""
        return sum(blob.size for blob in self._cached_blobs(self.referenced_digests()))

    async def collect_if_needed(self) -> None:
        """Collect garbage if a pull lease has expired or the cache exceeds its limit."""
        expired, cached = self.leases.expire(), self._cached_blobs(self.referenced_digests())
        if expired or sum(blob.size for blob in cached) > self._cache_budget(cached):
            await self.collect()

    async def collect(self, *, include_cache: bool = False) -> list[str]:
        """Remove unreferenced data and return the removed chain ids, highest first."""
        removed, trash = self._detach(include_cache=include_cache)
        if trash:
            await remove_tree(*trash)
        return removed

    def _detach(self, *, include_cache: bool) -> tuple[list[str], list[Path]]:
        """Move garbage out of the store. This never awaits, so the garbage cannot gain a reference while it is being moved."""
        live = set(self._live_chains())
        dead = [layer for layer in self.layers.all() if layer.chain not in live and layer.chain not in self.pins]
        dead.sort(key=lambda layer: self._depth(layer.chain), reverse=True)
        trash = [self.layers.unregister_for_deletion(layer.chain) for layer in dead]
        trash += self._detach_blobs(include_cache=include_cache)
        return [layer.chain for layer in dead], trash

    def _detach_blobs(self, *, include_cache: bool) -> list[Path]:
        """Rename dead blobs for later removal, because unlinking a large file is slow."""
        leased, live = self.leases.leased_digests(), self.referenced_digests()
        cached = [] if include_cache else self._cached_blobs(live)
        retained, budget = set[Path](), self._cache_budget(cached)
        for blob in cached:
            budget -= blob.size
            if budget >= 0:
                retained.add(blob.path)
        dead = [
            path for digest, path in self.layout.all_blobs() if not (self._is_needed(digest, live) or path in retained)
        ]
        dead += [path for digest, path in self.layout.all_partial_blobs() if not self._is_needed(digest, leased)]
        return [blob.rename(self.layout.temp_blob_path()) for blob in dead]

    def referenced_digests(self) -> set[str]:
        """Return the blobs that images, layers, unfinished pulls and the registry need."""
        return {*self.locally_needed_digests(), *self.retained}

    def locally_needed_digests(self) -> set[str]:
        """Return the blobs that would stay if the registry released them."""
        return {*self._live_blobs(), *self.leases.leased_digests()}

    def _cached_blobs(self, live: set[str]) -> list[_CachedBlob]:
        """Return the unreferenced cached blobs, most recently used first."""
        blobs = []
        for digest, path in self.layout.all_blobs():
            if not self._is_needed(digest, live) and (status := path.stat()).st_mode & CACHED_MODE_BIT:
                blobs.append(_CachedBlob(path, status.st_size, status.st_mtime))
        return sorted(blobs, key=lambda blob: blob.last_used, reverse=True)

    def _cache_budget(self, cached: list[_CachedBlob]) -> int:
        return min(self.cache_limit, (self.layout.free_bytes() + sum(blob.size for blob in cached)) // 10)

    def _is_needed(self, digest: str, live: set[str]) -> bool:
        return digest in live or digest in self.pins

    def _depth(self, chain: str) -> int:
        depth = 0
        while chain and chain in self.layers:
            chain, depth = self.layers.get(chain).parent, depth + 1
        return depth

    def _live_chains(self) -> Iterator[str]:
        for stored in self.catalog:
            yield from stored.chains
        for record in self.roots.records():
            yield from record.chains
        yield from self.leases.leased_digests()
        yield from self.build_cache_chains()

    def _live_blobs(self) -> Iterator[str]:
        for stored in self.catalog:
            yield stored.id
            yield stored.record.manifest
            yield from (layer.digest for layer in stored.manifest.layers)
            yield from stored.source_blobs
        for layer in self.layers.all():
            yield layer.digest
        yield from self.catalog.referenced_digests()


class ImagePullLeases:
    """Protects the data of unfinished pulls, so that they can resume even after a crash. Each image has one lease file."""

    def __init__(self, layout: ImageStorageLayout, pins: GcPinTracker) -> None:
        self._layout = layout
        self._pins = pins

    def acquire(self, image: str, names: Iterable[str]) -> None:
        """Lease the chain ids and digests that the image (identified by its config digest) will need."""
        with translate_disk_full("the image"):
            write_file_atomically(
                self._layout.leases / f"{image.removeprefix('sha256:')}.json", msgspec.json.encode(list(names))
            )

    def release(self, image: str) -> None:
        """Release the image's lease. Idempotent."""
        (self._layout.leases / f"{image.removeprefix('sha256:')}.json").unlink(missing_ok=True)

    def release_idle(self) -> None:
        for file in self._idle_lease_files():
            file.unlink()

    def _idle_lease_files(self) -> list[Path]:
        return [file for file in self._layout.leases.glob("*.json") if f"sha256:{file.stem}" not in self._pins]

    def expire(self) -> bool:
        """Release idle leases older than `_LEASE_TTL`, and return whether there were any."""
        expired = [file for file in self._idle_lease_files() if file_age(file) > _LEASE_TTL]
        for file in expired:
            file.unlink()
        return bool(expired)

    def leased_digests(self) -> set[str]:
        """Return all leased chain ids and digests."""
        digests: set[str] = set()
        for file in self._layout.leases.glob("*.json"):
            digests.update(msgspec.json.decode(file.read_bytes(), type=list[str]))
        return digests
