"""Writes the volume states that nodes report to the store. They are batched, because the replicas of busy volumes report together."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.model import Node, VolumePlacement, VolumeState
from manager.state.backups.backup_holders import update_backups_by_node
from manager.state.lookup import node_name
from manager.state.volumes.replica_lag import with_earlier_lags
from manager.state.volumes.volume_losses import record_diverged_replicas, record_killed_writer
from manager.state.volumes.volumes import last_backup_time
from manager.store.base import PutObject, Store, StoreView
from manager.store.retry import commit_batch

BATCH_DELAY = 0.5  # seconds to collect a batch
BATCH_SIZE = 500  # states per commit
MAX_ORPHAN_AGE = 2.0  # seconds for which a state is still committed after its node has left this manager
MAX_SET_ASIDE_NAMES = 50  # per reported state
MAX_ERROR_LENGTH = 500

_OBJECT_ID_PATTERN = re.compile(r"\b[a-z0-9]{25}\b")

StateKey = tuple[str, str]  # node ID and volume name


class _Report(NamedTuple):
    state: VolumeState
    received_at: float


class VolumeStateWriter:
    """Batches volume state updates.

    The queue is bounded by the number of placements: a newer state replaces an uncommitted one, and volumes without a placement
    are ignored. `has_session` returns whether a node is connected to this manager.
    """

    def __init__(self, store: Store, clock: Callable[[], float], has_session: Callable[[str], bool]) -> None:
        self._store = store
        self._clock = clock
        self._has_session = has_session
        self._pending: dict[StateKey, _Report] = {}
        self._has_pending = asyncio.Event()
        self._urgent = asyncio.Event()  # skips the batch delay: services are down until a handover is recorded

    def put(self, node_id: str, states: Mapping[str, VolumeState], *, complete: bool) -> None:
        """Queue a node's states. A `complete` report implies that the node has no data for any other volume."""
        view = self._store.view()
        previous = [p for p in view.find(VolumePlacement, "node", node_id) if node_id in p.states] if complete else []
        reported = {
            name: _normalize_state(view, state)
            for name, state in states.items()
            if view.find(VolumePlacement, "name", name)
        }
        for name, state in ({p.spec.name: VolumeState() for p in previous} | reported).items():
            self._pending[node_id, name] = _Report(state, self._clock())
            if any(p.closed and state.handoff_count == p.close_count for p in view.find(VolumePlacement, "name", name)):
                self._urgent.set()
        if self._pending:
            self._has_pending.set()

    async def run(self) -> None:
        while True:
            await self._has_pending.wait()
            await wait_event(BATCH_DELAY, self._urgent)
            self._urgent.clear()
            batch = {key: self._pending.pop(key) for key in [*islice(self._pending, BATCH_SIZE)]}
            if not self._pending:
                self._has_pending.clear()
            await commit_batch(self._store, batch, self._build_changes, on_unavailable=lambda: None)

    def _build_changes(self, view: StoreView, batch: Mapping[StateKey, _Report]) -> list[PutObject]:
        """Leave out the delayed states of nodes that have left. They may have sent newer ones through another manager since."""
        cutoff = self._clock() - MAX_ORPHAN_AGE
        states = {
            (node_id, name): report.state
            for (node_id, name), report in batch.items()
            if report.received_at >= cutoff or self._has_session(node_id)
        }
        return volume_placement_changes(view, states)


def volume_placement_changes(view: StoreView, batch: Mapping[StateKey, VolumeState]) -> list[PutObject]:
    """Return the placement updates for these states. An empty state is recorded only for the primary."""
    updated: dict[str, dict[str, VolumeState]] = {}
    by_name = {name: placement for _, name in batch for placement in view.find(VolumePlacement, "name", name)}
    for (node_id, name), state in batch.items():
        if placement := by_name.get(name):
            states = updated.setdefault(name, dict(placement.states))
            states.pop(node_id, None)
            if node_id == placement.primary:
                states[node_id] = with_earlier_lags(placement, state)
            elif state != VolumeState():
                states[node_id] = state
    return [
        PutObject(_apply_states(view, by_name[name], states))
        for name, states in updated.items()
        if states != by_name[name].states
    ]


def _apply_states(view: StoreView, placement: VolumePlacement, states: dict[str, VolumeState]) -> VolumePlacement:
    updated = record_diverged_replicas(view, replace(placement, states=states), placement.states)
    updated = record_killed_writer(view, updated, placement.states)
    return replace(updated, backed_up_at=last_backup_time(updated), backups_by_node=update_backups_by_node(updated))


def _normalize_state(view: StoreView, state: VolumeState) -> VolumeState:
    """Truncate a reported state, and replace node IDs in its error with names, because workers know only the IDs."""

    def name(match: re.Match[str]) -> str:
        node = view.get(Node, match[0])
        return node_name(node) if node else match[0]

    return replace(
        state,
        preserved_volumes=state.preserved_volumes[:MAX_SET_ASIDE_NAMES],
        diverged_replicas=dict(islice(state.diverged_replicas.items(), MAX_SET_ASIDE_NAMES)),
        error=_OBJECT_ID_PATTERN.sub(name, state.error[:MAX_ERROR_LENGTH]),
    )
