"""Commits read-modify-write changes, retrying on version conflicts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TypeVar

from common.errors import NoSpace, ShoalError, Unavailable, VersionConflict
from common.model import Node, Task
from manager.store.base import KINDS, Change, PutObject, Store, StoreView, T

MAX_COMMIT_ATTEMPTS = 50
MAX_THREADED_ATTEMPTS = 2  # later attempts block the event loop, so that a busy cluster cannot starve the caller
COMMIT_RETRY_DELAY = 0.5  # seconds, after a commit fails for lack of quorum or disk space

K = TypeVar("K")
V = TypeVar("V")


async def commit_with_retry(
    store: Store,
    build: Callable[[StoreView], Iterable[Change]],
    *,
    leading: bool = False,
    in_thread: bool = False,
    record: Callable[[StoreView, Sequence[Change]], bytes] = lambda view, changes: b"",
    on_conflict: Callable[[], None] = lambda: None,
) -> Sequence[Change]:
    """Commit and return the changes that `build` computes from a view, with the audit record that `record` encodes.

    If `build` raises a ShoalError, the view may have been stale, so `build` is retried once after a read barrier. With `leading`, the
    commit succeeds only on the leader.

    With `in_thread`, `build` runs in another thread on a frozen view, and must not read the live store. A commit checks only the
    objects that it writes, so `build` is also retried if any object other than a task or node changed in the meantime.
    """
    synced = False
    for attempt in range(MAX_COMMIT_ATTEMPTS):
        threaded = in_thread and attempt < MAX_THREADED_ATTEMPTS
        view = store.frozen_view() if threaded else store.view()
        try:
            changes = await asyncio.to_thread(_build_changes, build, view) if threaded else _build_changes(build, view)
        except ShoalError:
            if synced:
                raise
            await store.barrier()
            synced = True
            continue
        if threaded and changes and _is_outdated(view, store.view()):
            continue
        with suppress(VersionConflict):
            await store.commit(changes, leading=leading, record=record(view, changes))
            return changes
        on_conflict()
    raise Unavailable("too many concurrent updates: try again")


def _build_changes(build: Callable[[StoreView], Iterable[Change]], view: StoreView) -> list[Change]:
    return [*build(view)]


def _is_outdated(frozen: StoreView, current: StoreView) -> bool:
    """Return whether any object has changed, other than tasks and nodes, which workers update all the time."""
    return frozen.revision != current.revision and any(
        [*frozen.all(kind)] != [*current.all(kind)] for kind in KINDS if kind not in (Task, Node)
    )


async def update_object(store: Store, kind: type[T], id: str, edit: Callable[[T], T], *, leading: bool = False) -> None:
    """Commit `edit` to an object, unless the object has been deleted or the edit changes nothing."""

    def build(view: StoreView) -> Sequence[Change]:
        current = view.get(kind, id)
        return () if current is None or (updated := edit(current)) == current else [PutObject(updated)]

    await commit_with_retry(store, build, leading=leading)


async def commit_batch(
    store: Store,
    batch: Mapping[K, V],
    build: Callable[[StoreView, Mapping[K, V]], Sequence[PutObject]],
    *,
    leading: bool = False,
    on_commit: Callable[[Mapping[K, V], Sequence[Change]], None] = lambda chunk, changes: None,
    on_unavailable: Callable[[], None] | None = None,
) -> None:
    """Commit the changes that `build` computes for a batch of independent updates, in order and in one or more chunks.

    Control loops modify the same objects, so a chunk is halved on a conflict: a large one might never succeed. Raises Unavailable
    and NoSpace, unless `on_unavailable` is given. In that case, the commit is retried until it succeeds.
    """
    chunks = [batch]  # a stack: the last chunk is committed next

    def halve_chunk() -> None:
        items = [*chunks.pop().items()]
        middle = len(items) // 2
        chunks.extend(dict(half) for half in (items[middle:], items[:middle]) if half)

    while chunks:
        try:
            changes = await commit_with_retry(
                store, lambda view: build(view, chunks[-1]), leading=leading, on_conflict=halve_chunk
            )
        except (Unavailable, NoSpace):
            if on_unavailable is None:
                raise
            on_unavailable()
            await asyncio.sleep(COMMIT_RETRY_DELAY)
        else:
            on_commit(chunks.pop(), changes)
