"""Tests how the manager stores the volume states that nodes report."""

from collections.abc import Sequence
from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import Node, NodeDescription, VolumePlacement, VolumePlacementSpec, VolumeState
from manager.dispatcher.volume_states import (
    MAX_ERROR_LENGTH,
    MAX_ORPHAN_AGE,
    MAX_SET_ASIDE_NAMES,
    VolumeStateWriter,
    volume_placement_changes,
)
from manager.findings.volumes import loss_findings
from manager.state.volumes.volume_losses import acknowledge_volume_losses, find_abandoned_data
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


KILLED_STATE = replace(PRIMARY_STATE, writer_killed_at=datetime(2026, 1, 2, tzinfo=UTC))


async def test_each_killed_writer_is_reported_once_as_a_possible_loss() -> None:
    async with open_store(InMemoryConsensusLog()) as store:

        async def report(state: VolumeState) -> VolumePlacement:
            await store.commit(volume_placement_changes(store.view(), {("n1", "a"): state}))
            return store.view().find(VolumePlacement, "name", "a")[0]

        await store.commit([PutObject(Node(id="n1")), PutObject(make_placement("a", n1=PRIMARY_STATE))])
        placement = await report(replace(KILLED_STATE, preserved_volumes=["a.before-1"]))
        [finding] = loss_findings(store.view(), placement)
        assert "may have lost writes" in finding.text
        assert "2026-01-02" in finding.text
        assert find_abandoned_data(store.view(), placement, placement.losses[0]) is None, (
            "there is nothing to revert to"
        )

        await store.commit([PutObject(acknowledge_volume_losses(placement))])
        assert not (await report(replace(KILLED_STATE, size=6))).losses
        assert (await report(replace(KILLED_STATE, writer_killed_at=datetime(2026, 1, 3, tzinfo=UTC)))).losses


async def test_writer_that_was_killed_for_a_failover_or_removal_adds_no_loss() -> None:
    placements = [
        replace(make_placement("failed-over"), primary="n2", epoch=2),
        replace(make_placement("moved-back"), epoch=3),
        replace(make_placement("removed"), pending_removal=True),
    ]
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([*map(PutObject, placements)])
        changes = volume_placement_changes(store.view(), {("n1", each.id): KILLED_STATE for each in placements})
        assert [change.object.losses for change in changes] == [[], [], []]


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
        writer = VolumeStateWriter(store, lambda: 0.0, lambda node_id: True)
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


async def test_delayed_state_is_dropped_only_if_its_node_has_left_this_manager() -> None:
    now = 0.0
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(make_placement("a"))])
        writer = VolumeStateWriter(store, lambda: now, lambda node_id: node_id == "connected")
        writer.put("connected", {"a": REPLICA_STATE}, complete=False)
        writer.put("left", {"a": REPLICA_STATE}, complete=False)
        now += MAX_ORPHAN_AGE + 1
        writer.put("just left", {"a": REPLICA_STATE}, complete=False)

        async with background_tasks(writer.run()):
            await eventually(lambda: bool(stored_states(store.view(), "a")))
        assert stored_states(store.view(), "a").keys() == {"connected", "just left"}
