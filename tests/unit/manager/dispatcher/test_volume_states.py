"""Tests how the manager stores the volume states that nodes report."""

from collections.abc import Sequence
from datetime import UTC, datetime

from common.model import Node, NodeDescription, VolumePlacement, VolumePlacementSpec, VolumeState
from manager.dispatcher.volume_states import (
    MAX_ERROR_LENGTH,
    MAX_SET_ASIDE_NAMES,
    VolumeStateWriter,
    volume_placement_changes,
)
from manager.store.base import Change, PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually

EMPTY_STATE = VolumeState()
PRIMARY_STATE = VolumeState(epoch=1, size=5)
REPLICA_STATE = VolumeState(epoch=1, taken_at=datetime(2026, 1, 1, tzinfo=UTC))


def make_placement(name: str, **states: VolumeState) -> VolumePlacement:
    return VolumePlacement(id=name, spec=VolumePlacementSpec(name=name), primary="n1", states=states)


def stored_states(view: StoreView, name: str) -> dict[str, VolumeState]:
    (placement,) = view.find(VolumePlacement, "name", name)
    return placement.states


async def test_empty_state_is_stored_only_for_the_primary() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(make_placement("a", n2=REPLICA_STATE))])
        batch = {
            ("n1", "a"): EMPTY_STATE,
            ("n2", "a"): EMPTY_STATE,
            ("n3", "a"): REPLICA_STATE,
            ("n3", "other"): REPLICA_STATE,
        }
        (put,) = volume_placement_changes(store.view(), batch)
        assert isinstance(put.object, VolumePlacement)
        assert put.object.states == {"n1": EMPTY_STATE, "n3": REPLICA_STATE}
        assert volume_placement_changes(store.view(), {("n2", "a"): REPLICA_STATE}) == []


class ConflictingStore(StateStore):
    """Injects a conflicting placement write before each of the first few commits."""

    conflicts_left = 2

    async def commit(self, wanted: Sequence[Change], *, leading: bool = False, record: bytes = b"") -> int:
        if self.conflicts_left:
            self.conflicts_left -= 1
            await super().commit([PutObject(*self.view().find(VolumePlacement, "name", "a"))])
        return await super().commit(wanted)


async def test_full_report_replaces_all_states_of_the_node() -> None:
    async with open_store(InMemoryConsensusLog()) as opened:
        await opened.commit(
            [
                PutObject(make_placement("a", n2=REPLICA_STATE)),
                PutObject(make_placement("b", n2=REPLICA_STATE)),
                PutObject(make_placement("c", n3=REPLICA_STATE)),
            ]
        )
        store = ConflictingStore(opened._log, opened._machine, opened._clock)
        writer = VolumeStateWriter(store)
        async with background_tasks(writer.run()):
            writer.put("n2", {"b": PRIMARY_STATE, "unknown": PRIMARY_STATE}, complete=True)
            await eventually(lambda: stored_states(opened.view(), "b") == {"n2": PRIMARY_STATE})
            await eventually(lambda: stored_states(opened.view(), "a") == {})
            writer.put("n2", {"a": VolumeState(error="x" * 9999, preserved_volumes=["y"] * 999)}, complete=False)
            await eventually(lambda: "n2" in stored_states(opened.view(), "a"))
            node = Node(id="5tb3dj8p4j2hh2kq9yeyp5a1w", description=NodeDescription(hostname="db2"))
            await opened.commit([PutObject(node)])
            writer.put("n2", {"b": VolumeState(error=f"failed to sync to node {node.id}: unreachable")}, complete=False)
            await eventually(
                lambda: stored_states(opened.view(), "b")["n2"].error == "failed to sync to node db2: unreachable"
            )
        state = stored_states(opened.view(), "a")["n2"]
        assert (len(state.error), len(state.preserved_volumes)) == (MAX_ERROR_LENGTH, MAX_SET_ASIDE_NAMES)
        assert stored_states(opened.view(), "c") == {"n3": REPLICA_STATE}
        assert store.conflicts_left == 0
