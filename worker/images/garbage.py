"""Garbage collection: layers and blobs that no image, container or work under way names any more are removed.

What an unfinished pull has made counts as named for a while, so that the next attempt goes on from there. Blobs
that were fetched only to pass them on are cached: of those that nobody names, the ones used last stay while there is room.
Nothing is deleted by hand elsewhere: whoever drops a reference calls collect().
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.durable import write_file
from worker.images.blobs import CACHED_MODE_BIT
from worker.images.catalog import ImageCatalog
from worker.images.layers import LayerStore
from worker.images.layout import StorageLayout, remove_tree, translate_disk_full
from worker.images.pins import PinRegistry
from worker.images.rootfs import RootfsManager

_LEASE_TTL = 24 * 3600.0  # seconds


class _CachedBlob(NamedTuple):
    path: Path
    size: int
    used: float  # Unix seconds


class GarbageCollector:
    """`cache_limit`: bytes of cached blobs that stay at most, and never more than a tenth of what is free without them."""

    def __init__(
        self,
        layout: StorageLayout,
        catalog: ImageCatalog,
        layers: LayerStore,
        roots: RootfsManager,
        pins: PinRegistry,
        cache_limit: int = 0,
    ) -> None:
        self._layout = layout
        self._catalog = catalog
        self._layers = layers
        self._roots = roots
        self._pins = pins
        self._cache_limit = cache_limit
        self.leases = PullLeases(layout, pins)
        self.blob_root_providers: list[Callable[[], Iterable[str]]] = []  # others who name blobs
        self.layer_root_providers: list[Callable[[], Iterable[str]]] = []  # others who name layers, by chain id

    async def clean_up_on_start(self) -> None:
        """What a crash left: uploads, layers on their way in or out. Then all else that nobody names."""
        halves = self._layout.blobs.glob(".*.new")  # that were still written
        for folder in (*self._layout.layers.glob("tmp-*"), *self._layout.uploads.iterdir(), *halves):
            await remove_tree(folder)
        known = {self._layout.layer(layer.chain) for layer in self._layers.all()}
        for folder in self._layout.layers.iterdir():
            if folder not in known and folder.name not in ("l", "init"):
                await remove_tree(folder)
        self.leases.expire()
        await self.collect()

    def cached_bytes(self) -> int:
        """Bytes of the blobs that nobody names and that are kept nevertheless."""
        return sum(blob.size for blob in self._cached_blobs(self._referenced_digests()))

    async def trim(self) -> None:
        """Let go of what was left unfinished long ago, and of the cached blobs for which there is no room any more."""
        expired, cached = self.leases.expire(), self._cached_blobs(self._referenced_digests())
        if expired or sum(blob.size for blob in cached) > self._cache_budget(cached):
            await self.collect()

    async def collect(self, *, cached: bool = False) -> list[str]:
        """Remove what nobody names, with all that is `cached`; return the chain ids of the removed layers, highest first."""
        removed, graves = self._detach(everything=cached)
        if graves:
            await remove_tree(*graves)
        return removed

    def _detach(self, *, everything: bool) -> tuple[list[str], list[Path]]:
        """In one step without waiting: what is chosen here cannot be named by anybody meanwhile."""
        live = set(self._live_chains())
        dead = [layer for layer in self._layers.all() if layer.chain not in live and layer.chain not in self._pins]
        dead.sort(key=lambda layer: self._depth(layer.chain), reverse=True)
        graves = [self._layers.detach(layer.chain) for layer in dead]
        graves += self._detach_blobs(everything=everything)
        return [layer.chain for layer in dead], graves

    def _detach_blobs(self, *, everything: bool) -> list[Path]:
        """Moved aside here, removed later: unlinking a large file takes its time."""
        leased, live = self.leases.leased_digests(), self._referenced_digests()
        cached = [] if everything else self._cached_blobs(live)
        stays, room = set[Path](), self._cache_budget(cached)
        for blob in cached:
            room -= blob.size
            if room >= 0:
                stays.add(blob.path)
        dead = [
            path for digest, path in self._layout.all_blobs() if not (self._is_needed(digest, live) or path in stays)
        ]
        dead += [path for digest, path in self._layout.all_partial_blobs() if not self._is_needed(digest, leased)]
        return [blob.rename(self._layout.temp_blob_path()) for blob in dead]

    def _referenced_digests(self) -> set[str]:
        return {*self._live_blobs(), *self.leases.leased_digests()}

    def _cached_blobs(self, live: set[str]) -> list[_CachedBlob]:
        """Those used last first."""
        found = []
        for digest, path in self._layout.all_blobs():
            if not self._is_needed(digest, live) and (status := path.stat()).st_mode & CACHED_MODE_BIT:
                found.append(_CachedBlob(path, status.st_size, status.st_mtime))
        return sorted(found, key=lambda blob: blob.used, reverse=True)

    def _cache_budget(self, cached: list[_CachedBlob]) -> int:
        """What cached blobs may take together."""
        return min(self._cache_limit, (self._layout.free_bytes() + sum(blob.size for blob in cached)) // 10)

    def _is_needed(self, digest: str, live: set[str]) -> bool:
        return digest in live or digest in self._pins

    def _depth(self, chain: str) -> int:
        depth = 0
        while chain and chain in self._layers:
            chain, depth = self._layers.get(chain).parent, depth + 1
        return depth

    def _live_chains(self) -> Iterator[str]:
        for stored in self._catalog:
            yield from stored.chains
        for record in self._roots.records():
            yield from record.chains
        yield from self.leases.leased_digests()
        for keeper in self.layer_root_providers:
            yield from keeper()

    def _live_blobs(self) -> Iterator[str]:
        for stored in self._catalog:
            yield stored.id
            yield stored.record.manifest
            yield from (layer.digest for layer in stored.manifest.layers)
        for layer in self._layers.all():
            yield layer.digest
        yield from self._catalog.referenced_digests()
        for keeper in self.blob_root_providers:
            yield from keeper()


class PullLeases:
    """What an unfinished pull has made already, so that it can go on later, also after a crash: one file for each image on its way."""

    def __init__(self, layout: StorageLayout, pins: PinRegistry) -> None:
        self._layout = layout
        self._pins = pins

    def acquire(self, image: str, names: Iterable[str]) -> None:
        """Name the chain ids and digests that the image (its config's digest) is to have."""
        with translate_disk_full("the image"):
            write_file(self._layout.leases / f"{image.removeprefix('sha256:')}.json", msgspec.json.encode(list(names)))

    def release(self, image: str) -> None:
        """Idempotent."""
        (self._layout.leases / f"{image.removeprefix('sha256:')}.json").unlink(missing_ok=True)

    def release_idle(self) -> None:
        """All whose pull is not under way now."""
        for file in self._idle_lease_files():
            file.unlink()

    def _idle_lease_files(self) -> list[Path]:
        return [file for file in self._layout.leases.glob("*.json") if f"sha256:{file.stem}" not in self._pins]

    def expire(self) -> bool:
        """End those whose pull was not tried again for long; say whether there were any."""
        old = [file for file in self._idle_lease_files() if time.time() - file.stat().st_mtime > _LEASE_TTL]
        for file in old:
            file.unlink()
        return bool(old)

    def leased_digests(self) -> set[str]:
        """All that some lease names."""
        found: set[str] = set()
        for file in self._layout.leases.glob("*.json"):
            found.update(msgspec.json.decode(file.read_bytes(), type=list[str]))
        return found
