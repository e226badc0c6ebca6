"""Snapshots: what single steps changed, kept under their cache keys. The build cache is these and the cache mounts.

A snapshot becomes a layer only when an image needs it (layers.py): a stage that is only copied from costs no tar and no
compression. Its record is written at once, and counts after a power cut only where `seal()` came before it: `boot` tells.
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

from common.durable import write_file
from common.ids import object_id
from worker.build.layout import Layout
from worker.build.snapshot import Snapshot, Stack, sync
from worker.images.layers import Layers
from worker.images.layout import disk_errors
from worker.node.locks import Locks


class Snapshots:
    """All of one node. Snapshots of a build under way are held and never go."""

    def __init__(self, layout: Layout, layers: Layers) -> None:
        self._layout = layout
        self._layers = layers
        self._all: dict[str, Snapshot] = {}
        self._by_key: dict[str, str] = {}
        self._held: Counter[str] = Counter()
        self._unsealed: set[str] = set()
        self._moves = Locks()  # by id: who mounts a snapshot, and who makes a layer of it
        self.boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    def load(self) -> None:
        """Read the records; those that a power cut may have torn are left out. Before the garbage collection asks for chains()."""
        found = {}
        for record in self._layout.snapshots.glob("*/snapshot.json"):
            snapshot = msgspec.json.decode(record.read_bytes(), type=Snapshot)
            if snapshot.boot in ("", self.boot):
                found[snapshot.id] = snapshot
        for snapshot in sorted(found.values(), key=lambda one: one.created_at):
            self._all[snapshot.id] = snapshot
            self._by_key[snapshot.key] = snapshot.id
            if snapshot.boot:
                self._unsealed.add(snapshot.id)

    def start_up(self) -> None:
        """Forget what is not whole, with all that stands on it; make the links anew. After the image store has started."""
        for snapshot in sorted(self._all.values(), key=lambda one: one.created_at):
            if not self._whole(snapshot):
                self.forget(snapshot.id)
            elif snapshot.link:
                self._link(snapshot)
        for folder in self._layout.snapshots.iterdir():
            if folder.name not in self._all:
                folder.rename(self._layout.grave())

    def _whole(self, snapshot: Snapshot) -> bool:
        below = snapshot.parent in self._all if snapshot.parent else all(one in self._layers for one in snapshot.base)
        if snapshot.link:
            return below and self._layout.diff(snapshot.id).is_dir()
        return below and (not snapshot.chain or snapshot.chain in self._layers)

    def __iter__(self) -> Iterator[Snapshot]:
        return iter(tuple(self._all.values()))

    def __getitem__(self, id: str) -> Snapshot:
        return self._all[id]

    def __contains__(self, id: str) -> bool:
        return id in self._all

    def find(self, key: str) -> Snapshot | None:
        id = self._by_key.get(key)
        return self._all[id] if id else None

    def chains(self) -> Iterator[str]:
        """Chain ids of layers that the cache needs."""
        for snapshot in self._all.values():
            yield from snapshot.base
            if snapshot.chain:
                yield snapshot.chain

    def hold(self, ids: Iterable[str]) -> None:
        self._held.update(ids)

    def drop(self, ids: Iterable[str]) -> None:
        self._held.subtract(ids)

    def held(self, id: str) -> bool:
        return self._held[id] > 0

    def use(self, snapshot: Snapshot) -> Snapshot:
        """Note that a build found it in the cache; written with the next seal()."""
        found = msgspec.structs.replace(self._all[snapshot.id], used_at=_now(), uses=snapshot.uses + 1)
        self._all[snapshot.id] = found
        self._unsealed.add(snapshot.id)
        return found

    def adopt(self, upper: Path | None, key: str, stack: Stack, description: str) -> Snapshot:
        """Keep what a step on `stack` changed: its folder `upper` is moved here (None: nothing). Short renames only."""
        link = self._layers.new_link() if upper else ""
        snapshot = self._new(key, stack, description, link=link, size=-1 if upper else 0)
        with disk_errors("the build cache"):
            self._layout.snapshot(snapshot.id).mkdir(mode=0o711)
            if upper:
                os.rename(upper, self._layout.diff(snapshot.id))
                self._link(snapshot)
        return self._add(snapshot)

    def adopt_layer(self, chain: str, key: str, stack: Stack, description: str) -> Snapshot:
        """Keep an image's layer as what a step on `stack` changed."""
        snapshot = self._new(key, stack, description, chain=chain, size=self._layers.get(chain).size)
        self._layout.snapshot(snapshot.id).mkdir(mode=0o711)
        return self._add(snapshot)

    def _new(self, key: str, stack: Stack, description: str, *, size: int, link: str = "", chain: str = "") -> Snapshot:
        now = _now()
        return Snapshot(
            id=object_id(),
            key=key,
            parent=stack.snapshots[-1] if stack.snapshots else "",
            base=() if stack.snapshots else stack.base,
            link=link,
            chain=chain,
            size=size,
            description=description,
            created_at=now,
            used_at=now,
            boot=self.boot,
        )

    def _add(self, snapshot: Snapshot) -> Snapshot:
        with disk_errors("the build cache"):
            self._write(snapshot, durable=False)
        self._all[snapshot.id] = snapshot
        self._by_key[snapshot.key] = snapshot.id
        self._unsealed.add(snapshot.id)
        return snapshot

    @asynccontextmanager
    async def still(self, ids: Iterable[str]) -> AsyncIterator[None]:
        """None of these becomes a layer, which moves its folder, while somebody else is inside of such a block. In a stack's order."""
        async with AsyncExitStack() as locks:
            for id in ids:
                await locks.enter_async_context(self._moves[id])
            yield

    def became(self, id: str, chain: str) -> None:
        """The snapshot is the layer `chain`, which took its folder or was there before."""
        old, size = self._all[id], self._layers.get(chain).size
        link = old.link if self._layout.diff(id).exists() else ""
        self._all[id] = msgspec.structs.replace(old, chain=chain, link=link, size=size)
        self._write(self._all[id], durable=True)
        if not link:
            self._unlink(old)

    def short_names(self, stack: Stack) -> list[str]:
        """What to mount, highest first."""
        names = [self._layers.get(chain).link for chain in stack.base]
        changed = (self._all[id] for id in stack.snapshots if not self._all[id].empty)
        names.extend(one.link or self._layers.get(one.chain).link for one in changed)
        return names[::-1]

    def chains_of(self, stack: Stack) -> list[str]:
        """The layers among what is mounted."""
        own = (self._all[id] for id in stack.snapshots)
        return [*stack.base, *(one.chain for one in own if one.chain and not one.link)]

    def top_folder(self, stack: Stack) -> Path | None:
        """The folder whose owner and mode the root has, while its layer is mounted; None for a stack of nothing."""
        names = self.short_names(stack)
        return (self._layout.links / names[0]).resolve() if names else None

    def has_new(self) -> bool:
        """Whether a power cut would take some."""
        return any(self._all[id].boot for id in self._unsealed)

    async def seal(self, sizes: dict[str, int]) -> None:
        """Make all new snapshots outlive a power cut, and note their sizes."""
        pending = [*self._unsealed]
        # A sync writes out all that any program has on this disk: a build from the cache has only used what is sealed.
        if self.has_new():
            await asyncio.to_thread(sync, self._layout.snapshots)
        for id in pending:
            if (found := self._all.get(id)) is not None:
                self._all[id] = found = msgspec.structs.replace(found, boot="", size=sizes.get(id, found.size))
                self._write(found, durable=False)
            self._unsealed.discard(id)

    def forget(self, id: str) -> Path | None:
        """Take a snapshot that nothing stands on out of the cache; the caller removes the folder that is returned."""
        snapshot = self._all.pop(id)
        self._unsealed.discard(id)
        if self._by_key.get(snapshot.key) == id:
            del self._by_key[snapshot.key]
        self._unlink(snapshot)
        folder, grave = self._layout.snapshot(id), self._layout.grave()
        if not folder.exists():
            return None
        os.rename(folder, grave)
        return grave

    def parents(self) -> set[str]:
        return {snapshot.parent for snapshot in self._all.values()}

    def _link(self, snapshot: Snapshot) -> None:
        link = self._layout.links / snapshot.link
        link.unlink(missing_ok=True)
        link.symlink_to(os.path.relpath(self._layout.diff(snapshot.id), self._layout.links))

    def _unlink(self, snapshot: Snapshot) -> None:
        if snapshot.link:
            (self._layout.links / snapshot.link).unlink(missing_ok=True)

    def _write(self, snapshot: Snapshot, *, durable: bool) -> None:
        path = self._layout.snapshot(snapshot.id) / "snapshot.json"
        write_file(path, msgspec.json.encode(snapshot), durable=durable)


def _now() -> datetime:
    return datetime.now(UTC)
