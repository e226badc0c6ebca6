"""Keeps EROFS layers mounted while a root file system uses them. Containers share one mount per layer, and thus its page cache.

No state is persisted: mounts are read from the kernel's mount table, and reference counts are derived from the mounted root file
systems.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager

from worker.images.erofs import FORMAT_EROFS
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout
from worker.images.overlay import LayerMounter, lazy_unmount, mounts_below
from worker.runtime import selinux


class ErofsMounts:
    def __init__(self, layout: ImageStorageLayout, layers: LayerStore, mounter: LayerMounter) -> None:
        self._layout = layout
        self._layers = layers
        self._mounter = mounter
        self._ref_counts: Counter[str] = Counter()
        self._mounted: set[str] = set()
        self._lock = asyncio.Lock()

    async def recover_mounts(self, used: Iterable[Sequence[str]]) -> None:
        """Rebuild reference counts from `used`, the chain ids of each mounted root, and unmount unused layers."""
        for chains in used:
            self._ref_counts.update(self._erofs_chains(chains))
        by_point = {self._layout.diff_dir(layer.chain).resolve(): layer.chain for layer in self._layers.all()}
        for point in mounts_below(self._layout.layers):
            chain = by_point.get(point, "")
            if self._ref_counts[chain] and chain not in self._mounted:
                self._mounted.add(chain)
            else:
                await lazy_unmount(point)

    async def acquire(self, chains: Sequence[str]) -> None:
        """Mount these layers and keep them mounted until a matching release()."""
        async with self._lock:
            held: list[str] = []
            try:
                for chain in self._erofs_chains(chains):
                    if chain not in self._mounted:
                        selinux.selinux_label_layer_image(self._layout.erofs_image(chain))
                        await self._mounter.mount_erofs(self._layout.erofs_image(chain), self._layout.diff_dir(chain))
                        self._mounted.add(chain)
                    self._ref_counts[chain] += 1
                    held.append(chain)
            except BaseException:
                await self._release_locked(held)
                raise

    async def release(self, chains: Sequence[str]) -> None:
        async with self._lock:
            await self._release_locked(self._erofs_chains(chains))

    @asynccontextmanager
    async def keep_mounted(self, chains: Sequence[str]) -> AsyncIterator[None]:
        await self.acquire(chains)
        try:
            yield
        finally:
            await self.release(chains)

    async def _release_locked(self, chains: Iterable[str]) -> None:
        for chain in chains:
            self._ref_counts[chain] -= 1
            if self._ref_counts[chain] <= 0:
                del self._ref_counts[chain]
                if chain in self._mounted:
                    await lazy_unmount(self._layout.diff_dir(chain))
                    self._mounted.discard(chain)

    def _erofs_chains(self, chains: Sequence[str]) -> list[str]:
        return [chain for chain in chains if self._layers.get(chain).form == FORMAT_EROFS]
