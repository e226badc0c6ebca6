"""Tests which project volumes are recreated after the loss of their node, and that no loss is reported for them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from common.model import (
    BackupSchedule,
    ContainerSpec,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    ServiceSpec,
    TaskSpec,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeState,
)
from common.model.shared import Mount, VolumeOptions
from common.model.volume_copy import VolumeCopy
from common.project_paths import DATA_PATH, FILES_IMAGE_LABEL, PATH_KIND_LABEL
from manager.recovery.backup.inventory import list_backup_inventory
from manager.state.removal.node_data import (
    describe_data_lost_with_managers,
    describe_data_lost_with_node,
    record_node_losses,
)
from manager.state.vault import Vault
from manager.state.volumes.volumes import NO_ELIGIBLE_NODE, assign_volume_primary, nodes_with_volume
from manager.store.base import DeleteObject, PutObject, StoredObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

NAME = "shop_path.initdb"
UNCHANGED = VolumeCopy(lineage="a1", epoch=1, matches_image=True)
PLACEMENT = VolumePlacement(id="v", spec=VolumePlacementSpec(name=NAME), primary="n1", lineage="a1")


def node(copy: VolumeCopy = UNCHANGED, *, id: str = "n1", state: str = "ready", from_backup: bool = False) -> Node:
    description = NodeDescription(hostname=id, volumes=[NAME], volume_copies={NAME: [copy]}, from_backup=from_backup)
    return Node(id=id, status=NodeStatus(state=state), description=description)


def service(image: str = "localhost:5000/shop/project-files:initdb-1") -> Service:
    options = VolumeOptions(labels={PATH_KIND_LABEL: DATA_PATH, FILES_IMAGE_LABEL: image})
    mount = Mount(type="volume", source=NAME, target="/initdb", volume_options=options)
    template = TaskSpec(container_spec=ContainerSpec(image="postgres", mounts=[mount]))
    return Service(id="db", spec=ServiceSpec(name="db", task_template=template))


@asynccontextmanager
async def store_with(*objects: StoredObject) -> AsyncIterator[StateStore]:
    async with open_store(InMemoryConsensusLog(), lambda: datetime(2026, 1, 1, tzinfo=UTC)) as store:
        await store.commit([*map(PutObject, objects)])
        yield store


async def remove_primary(store: StateStore) -> list[str]:
    """Remove the node, and return the warnings."""
    view = store.view()
    primary = view.get(Node, "n1")
    warnings = describe_data_lost_with_node(view, primary)
    await store.commit([DeleteObject(primary), *record_node_losses(view, primary)])
    return warnings


def is_recreated_by_recovery(store: StateStore) -> bool:
    [volume] = list_backup_inventory(store.view(), Vault(bytes(32))).volumes
    return volume.is_reproducible


async def test_unchanged_volume_starts_on_any_node_without_a_loss() -> None:
    async with store_with(node(), service(), PLACEMENT) as store:
        assert is_recreated_by_recovery(store)
        [warning] = await remove_primary(store)
        assert "is recreated from the project's files" in warning
        assert nodes_with_volume(store.view(), NAME, "db") == frozenset()
        assert assign_volume_primary(store.view(), NAME, "n2").losses == []


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param([node(replace(UNCHANGED, matches_image=False)), service(), PLACEMENT], id="written or unknown"),
        pytest.param([node(from_backup=True), service(), PLACEMENT], id="report from before a restore"),
        pytest.param([node(replace(UNCHANGED, lineage="b2")), service(), PLACEMENT], id="report on other data"),
        pytest.param([node(), service(image=""), PLACEMENT], id="no files"),
        pytest.param(
            [
                node(),
                service(),
                replace(PLACEMENT, spec=VolumePlacementSpec(name=NAME, backup=BackupSchedule(to="s3"))),
            ],
            id="backup schedule",
        ),
    ],
)
async def test_other_volumes_count_as_data(objects: list[StoredObject]) -> None:
    async with store_with(*objects) as store:
        assert not is_recreated_by_recovery(store)
        [warning] = await remove_primary(store)
        assert "recreated" not in warning
        assert len(store.view().get(VolumePlacement, "v").losses) == 1
        assert nodes_with_volume(store.view(), NAME, "db") == NO_ELIGIBLE_NODE


async def test_unchanged_volume_of_a_stack_that_is_down_does_not_wait() -> None:
    async with store_with(node(), PLACEMENT) as store:
        assert not is_recreated_by_recovery(store)
        [warning] = await remove_primary(store)
        assert "is recreated from the project's files" in warning
        assert nodes_with_volume(store.view(), NAME, "db") == frozenset()


async def test_volume_is_recreated_if_its_replica_is_removed_with_it() -> None:
    states = {"n2": VolumeState(epoch=1, taken_at=datetime(2025, 1, 1, tzinfo=UTC))}
    async with store_with(node(), Node(id="n2"), service(), replace(PLACEMENT, states=states)) as store:
        [failover] = record_node_losses(store.view(), node())
        [recreation] = record_node_losses(store.view(), node(), {"n1", "n2"})
    assert (failover.object.lineage, len(failover.object.losses)) == ("a1", 1)
    assert (recreation.object.lineage, recreation.object.losses) == ("", [])


@pytest.mark.parametrize(("is_unchanged", "outcome"), [(True, "is recreated"), (False, "its tasks wait")])
async def test_forced_quorum_names_a_volume_that_loses_all_copies(is_unchanged: bool, outcome: str) -> None:
    lost = [node(replace(UNCHANGED, matches_image=is_unchanged)), Node(id="n2")]
    states = {"n2": VolumeState(epoch=1, taken_at=datetime(2025, 1, 1, tzinfo=UTC))}
    async with store_with(*lost, service(), replace(PLACEMENT, states=states)) as store:
        [warning] = describe_data_lost_with_managers(store.view(), lost)
    assert outcome in warning
    assert "volume move" not in warning


async def test_recovery_distrusts_a_node_that_was_down_during_the_backup() -> None:
    async with store_with(node(state="down"), service(), PLACEMENT) as store:
        assert not is_recreated_by_recovery(store)


@pytest.mark.parametrize("is_second_unchanged", [True, False])
async def test_volume_without_a_placement_must_be_unchanged_on_every_node(is_second_unchanged: bool) -> None:
    first = node(VolumeCopy(matches_image=True))
    second = node(VolumeCopy(matches_image=is_second_unchanged), id="n2")
    async with store_with(first, second, service()) as store:
        assert is_recreated_by_recovery(store) == is_second_unchanged
