"""Stores snapshots by cache key. Together with the cache mounts, they form the build cache.

A snapshot becomes a layer only when an image needs it (worker/builder/assemble.py), so a stage used only by `COPY --from` is never
archived or compressed. Records are written immediately but not synced. Until `flush()`, a record carries the current boot id in
`boot`, so that a reboot discards it.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically
from common.ids import random_object_id
from worker.builder.layout import BuildDirectoryLayout
from worker.builder.snapshot import BuildSnapshot, LayerStack, sync_filesystem
from worker.host.locks import KeyedLocks
from worker.images.layers import LayerStore
from worker.images.layout import translate_disk_full


class BuildSnapshotStore:
    """Holds all snapshots of one node. Those used by a running build are pinned and never evicted."""

    def __init__(self, layout: BuildDirectoryLayout, layers: LayerStore) -> None:
        self._layout = layout
        self._layers = layers
        self._by_id: dict[str, BuildSnapshot] = {}
        self._by_key: dict[str, str] = {}
        self._pin_counts: Counter[str] = Counter()
        self._dirty: set[str] = set()
        self._move_locks = KeyedLocks()  # by id; serializes mounting a snapshot and converting it to a layer
        self.boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    def load(self) -> None:
        """Read the records, skipping any that a power loss may have torn. Must run before image garbage collection."""
        loaded = {}
        for record in self._layout.snapshots.glob("*/snapshot.json"):
            try:
                snapshot = msgspec.json.decode(record.read_bytes(), type=BuildSnapshot)
            except msgspec.DecodeError:
                continue
            if snapshot.boot in ("", self.boot_id):
                loaded[snapshot.id] = snapshot
        for snapshot in sorted(loaded.values(), key=lambda item: item.created_at):
            self._by_id[snapshot.id] = snapshot
            self._by_key[snapshot.key] = snapshot.id
            if snapshot.boot:
                self._dirty.add(snapshot.id)

    def evict_incomplete_and_relink(self) -> None:
        """Evict incomplete snapshots and their descendants, and recreate the links. Must run after the image store has started."""
        for snapshot in sorted(self._by_id.values(), key=lambda item: item.created_at):
            if not self._is_intact(snapshot):
                self.evict(snapshot.id)
            elif snapshot.link:
                self._link(snapshot)
        for directory in self._layout.snapshots.iterdir():
            if directory.name not in self._by_id:
                directory.rename(self._layout.trash_path())

    def _is_intact(self, snapshot: BuildSnapshot) -> bool:
        has_base = (
            snapshot.parent in self._by_id if snapshot.parent else all(chain in self._layers for chain in snapshot.base)
        )
        if snapshot.link:
            return has_base and self._layout.diff_dir(snapshot.id).is_dir()
        return has_base and (not snapshot.chain or snapshot.chain in self._layers)

    def __iter__(self) -> Iterator[BuildSnapshot]:
        return iter(tuple(self._by_id.values()))

    def __getitem__(self, id: str) -> BuildSnapshot:
        return self._by_id[id]

    def __contains__(self, id: str) -> bool:
        return id in self._by_id

    def find(self, key: str) -> BuildSnapshot | None:
        id = self._by_key.get(key)
        return self._by_id[id] if id else None

    def referenced_layer_chain_ids(self) -> Iterator[str]:
        for snapshot in self._by_id.values():
            yield from snapshot.base
            if snapshot.chain:
                yield snapshot.chain

    def pin(self, ids: Iterable[str]) -> None:
        self._pin_counts.update(ids)

    def unpin(self, ids: Iterable[str]) -> None:
        self._pin_counts -= Counter(ids)  # drops the IDs that reach zero

    def is_pinned(self, id: str) -> bool:
        return self._pin_counts[id] > 0

    def record_hit(self, snapshot: BuildSnapshot) -> BuildSnapshot:
        """Record a cache hit. It is persisted by the next `flush()`."""
        updated = msgspec.structs.replace(self._by_id[snapshot.id], used_at=_now(), uses=snapshot.uses + 1)
        self._by_id[snapshot.id] = updated
        self._dirty.add(snapshot.id)
        return updated

    def commit(
        self, upper: Path | None, key: str, stack: LayerStack, description: str, step_key: str = ""
    ) -> BuildSnapshot:
        """Store a step's changes on top of `stack` by renaming `upper` into the cache. None means no changes."""
        link = self._layers.new_link_name() if upper else ""
        snapshot = self._new_snapshot(key, stack, description, step_key, link=link, size=-1 if upper else 0)
        with translate_disk_full("the build cache"):
            self._layout.snapshot_dir(snapshot.id).mkdir(mode=0o711)
            if upper:
                os.rename(upper, self._layout.diff_dir(snapshot.id))
                self._link(snapshot)
        return self._add(snapshot)

    def commit_layer(
        self, chain: str, key: str, stack: LayerStack, description: str, step_key: str = ""
    ) -> BuildSnapshot:
        """Store an existing image layer as a step's changes on top of `stack`."""
        snapshot = self._new_snapshot(key, stack, description, step_key, chain=chain, size=self._layers.get(chain).size)
        self._layout.snapshot_dir(snapshot.id).mkdir(mode=0o711)
        return self._add(snapshot)

    def _new_snapshot(
        self,
        key: str,
        stack: LayerStack,
        description: str,
        step_key: str,
        *,
        size: int,
        link: str = "",
        chain: str = "",
    ) -> BuildSnapshot:
        now = _now()
        return BuildSnapshot(
            id=random_object_id(),
            key=key,
            step_key=step_key,
            parent=stack.snapshots[-1] if stack.snapshots else "",
            base=() if stack.snapshots else stack.base,
            link=link,
            chain=chain,
            size=size,
            description=description,
            created_at=now,
            used_at=now,
            boot=self.boot_id,
        )

    def _add(self, snapshot: BuildSnapshot) -> BuildSnapshot:
        with translate_disk_full("the build cache"):
            self._write(snapshot, durable=False)
        self._by_id[snapshot.id] = snapshot
        self._by_key[snapshot.key] = snapshot.id
        self._dirty.add(snapshot.id)
        return snapshot

    @asynccontextmanager
    async def lock_against_layer_conversion(self, ids: Iterable[str]) -> AsyncIterator[None]:
        """Lock the snapshots against conversion to layers, which moves their directories. Pass the ids in stack order."""
        async with AsyncExitStack() as locks:
            for id in ids:
                await locks.enter_async_context(self._move_locks[id])
            yield

    def record_layer(self, id: str, chain: str) -> None:
        """Record that the snapshot is now the layer `chain`. A newly created layer has taken over the snapshot's directory."""
        old, size = self._by_id[id], self._layers.get(chain).size
        link = old.link if self._layout.diff_dir(id).exists() else ""
        self._by_id[id] = msgspec.structs.replace(old, chain=chain, link=link, size=size)
        self._write(self._by_id[id], durable=True)
        if not link:
            self._unlink(old)

    def overlay_lower_links(self, stack: LayerStack) -> list[str]:
        """Return the short link names of the lower directories to mount, topmost first."""
        names = [self._layers.get(chain).link for chain in stack.base]
        changed = (self._by_id[id] for id in stack.snapshots if not self._by_id[id].is_empty)
        names.extend(snapshot.link or self._layers.get(snapshot.chain).link for snapshot in changed)
        return names[::-1]

    def chains_to_mount(self, stack: LayerStack) -> list[str]:
        """Return the chain ids of the image layers that mounting the stack requires."""
        snapshots = (self._by_id[id] for id in stack.snapshots)
        return [*stack.base, *(snapshot.chain for snapshot in snapshots if snapshot.chain and not snapshot.link)]

    def top_dir(self, stack: LayerStack) -> Path | None:
        """Return the stack's top directory, if any, which sets the root's owner and mode. Valid while its layer is mounted."""
        names = self.overlay_lower_links(stack)
        return (self._layout.links / names[0]).resolve() if names else None

    def has_unsynced(self) -> bool:
        """Return whether a power loss would lose any snapshot."""
        return any(self._by_id[id].boot for id in self._dirty)

    async def flush(self, sizes: dict[str, int]) -> None:
        """Make all new snapshots durable and record their sizes."""
        pending = [*self._dirty]
        # syncfs flushes every process's writes on this disk, so skip it if the build only used durable snapshots.
        if self.has_unsynced():
            await asyncio.to_thread(sync_filesystem, self._layout.snapshots)
        for id in pending:
            if (snapshot := self._by_id.get(id)) is not None:
                # A snapshot that has become a layer has that size. Its directory may have moved while it was measured.
                size = snapshot.size if snapshot.chain else sizes.get(id, snapshot.size)
                self._by_id[id] = snapshot = msgspec.structs.replace(snapshot, boot="", size=size)
                self._write(snapshot, durable=False)
            self._dirty.discard(id)

    def evict(self, id: str) -> Path | None:
        """Remove a snapshot that has no children and return its renamed directory, which the caller must delete."""
        snapshot = self._by_id.pop(id)
        self._dirty.discard(id)
        if self._by_key.get(snapshot.key) == id:
            del self._by_key[snapshot.key]
        self._unlink(snapshot)
        directory, trash = self._layout.snapshot_dir(id), self._layout.trash_path()
        if not directory.exists():
            return None
        os.rename(directory, trash)
        return trash

    def parent_ids(self) -> set[str]:
        return {snapshot.parent for snapshot in self._by_id.values()}

    def _link(self, snapshot: BuildSnapshot) -> None:
        link = self._layout.links / snapshot.link
        link.unlink(missing_ok=True)
        link.symlink_to(os.path.relpath(self._layout.diff_dir(snapshot.id), self._layout.links))

    def _unlink(self, snapshot: BuildSnapshot) -> None:
        if snapshot.link:
            (self._layout.links / snapshot.link).unlink(missing_ok=True)

    def _write(self, snapshot: BuildSnapshot, *, durable: bool) -> None:
        path = self._layout.snapshot_dir(snapshot.id) / "snapshot.json"
        write_file_atomically(path, msgspec.json.encode(snapshot), durable=durable)


def _now() -> datetime:
    return datetime.now(UTC)
