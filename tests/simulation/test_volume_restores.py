"""Tests in-place restores in virtual time: their effect on services, and the leader's handling of failures."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from common.errors import Conflict, NoSpace, Unavailable
from common.model import Cluster, Node, NodeSpec, NodeStatus, Service, Target, TaskState, VolumePlacement, VolumeState
from common.model.volume_placement import VolumePlacementSpec
from common.model.volume_restore import STOPPING, VolumeRestore
from manager.controllers.runner import run_controllers
from manager.controllers.volume_restores import VolumeRestoreController
from manager.stacks.removal.teardown import plan_stack_removal, remove_in_order
from manager.stacks.services.rerun import start_service
from manager.stacks.volumes.volume_restore import begin_restore, find_restore_blockers, finish_restore, store_restore
from manager.state.vault import Vault
from manager.state.volumes.volume_restores import find_restore
from manager.store.base import PutObject, Store, StoreView
from manager.store.retry import update_object
from manager.store.store import open_store
from manager.validation.operations import check_operations_undisturbed
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import VirtualTimeLoop, run
from tests.simulation.cluster import Simulation
from tests.simulation.sequences.runner import SequenceRunner
from tests.simulation.sequences.virtual import VirtualCluster, virtual_cluster
from tests.simulation.test_leader_lease_expiry import LeasedLog
from tests.simulation.test_ordered_stop import SHOP, deploy_shop, down, running, service, stop
from tests.simulation.test_stopped_services import definition, deploy

VAULT = Vault(bytes(32))
SHARED = "shop_shared"


def new_restore(volume: str = SHARED) -> VolumeRestore:
    id = f"restore-{volume}"
    sealed = VAULT.seal(id, msgspec.json.encode(Target(name="spare", repository="/backups")))
    return VolumeRestore(id=id, volume=volume, node_id="one", snapshot="abc", state=STOPPING, sealed_target=sealed)


def stored(view: StoreView, volume: str = SHARED) -> VolumeRestore:
    restore = find_restore(view, volume)
    assert restore
    return restore


def begin(cluster: Simulation, volume: str = SHARED) -> None:
    cluster.commit(*begin_restore(cluster.view, new_restore(volume)))
    assert find_restore_blockers(cluster.view, stored(cluster.view, volume))
    cluster.change_leader()
    cluster.advance(60)
    assert not find_restore_blockers(cluster.view, stored(cluster.view, volume))


def finish(cluster: Simulation, volume: str = SHARED, error: str = "") -> None:
    cluster.commit(*finish_restore(cluster.view, stored(cluster.view, volume), error))
    cluster.advance(60)


@pytest.mark.parametrize("error", ["", "disk full"])
def test_only_the_services_of_the_volume_stop_and_start_again(error: str) -> None:
    cluster = deploy_shop()
    begin(cluster)
    assert running(cluster) == {"proxy", "web"}
    finish(cluster, error=error)
    assert running(cluster) == {*SHOP}
    assert not stored(cluster.view).sealed_target


@pytest.mark.parametrize("stopped", ["worker", "db"])
def test_exactly_the_services_that_were_running_start_again(stopped: str) -> None:
    cluster = deploy_shop()
    stop(cluster, stopped)
    begin(cluster)
    finish(cluster)
    assert running(cluster) == {*SHOP} - {stopped}


@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED])
def test_finished_migration_does_not_run_again(state: TaskState) -> None:
    cluster = deploy_shop()
    deploy(cluster, **SHOP, migrate=definition(volumes=("shared:/b",), restart_policy={"condition": "none"}))
    cluster.report(cluster.running(service(cluster, "migrate").id)[0], state)
    cluster.advance(60)
    begin(cluster)
    finish(cluster)
    assert running(cluster) == {*SHOP}


def test_service_waits_for_the_restores_of_all_its_volumes() -> None:
    cluster = deploy_shop()
    begin(cluster)
    begin(cluster, "shop_own")
    finish(cluster)
    assert running(cluster) == {*SHOP} - {"worker"}
    finish(cluster, "shop_own")
    assert running(cluster) == {*SHOP}


def deploy_replicated_database(target: VirtualCluster, directory: Path) -> VolumeRestore:
    """Deploy a stack on three nodes, and return a request to restore its volume on the current primary."""
    runner = SequenceRunner(target, directory, lambda text: None)
    for step in ("edit copies 2", "up"):
        runner.run_step(step)
    return replace(new_restore("shop_data"), node_id=target.world.volumes["shop_data"].placement.primary)


def test_drain_moves_the_volume_only_after_its_restore(tmp_path: Path) -> None:
    with virtual_cluster() as target:
        world = target.world
        restore = deploy_replicated_database(target, tmp_path)
        volume = world.volumes["shop_data"]
        world.commit(*begin_restore(world.view, restore))
        with patch.object(world, "finish_restores"):
            world.set_node(restore.node_id, availability="drain")
            world.run(120)
        assert volume.placement.primary == restore.node_id

        world.run(60)
        assert volume.placement.primary != restore.node_id
        assert volume.read_rows(volume.placement.primary) == volume.backup
        assert world.find_running("shop", "db")
        with pytest.raises(Conflict, match="is now on node"):
            begin_restore(world.view, restore)


def test_requests_cannot_use_or_delete_the_volume_but_can_remove_its_services() -> None:
    cluster = deploy_shop()
    begin(cluster)
    start = start_service(cluster.view, service(cluster, "db"), cluster.new_id)
    deletion, _ = plan_stack_removal(cluster.view, "shop", volumes=True, remove=remove_in_order)
    for changes in (start, deletion):
        with pytest.raises(Conflict, match="is being restored"):
            check_operations_undisturbed(cluster.view, changes)
    with pytest.raises(Conflict, match="is being restored"):
        begin(cluster)

    down(cluster)
    finish(cluster)
    assert not cluster.view.count(Service)


class ScriptedNode:
    """Takes a minute for each attempt, and then raises the next of `errors`."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = [*errors]
        self.attempts = 0

    async def restore(self, restore: VolumeRestore, target: Target, report: object) -> None:
        self.attempts += 1
        if restore.canceled:
            raise Conflict("the restore was canceled")
        await asyncio.sleep(60)
        if self.errors:
            raise self.errors.pop(0)


@asynccontextmanager
async def restoring(
    node: ScriptedNode, term: float = 9999, *changes: PutObject
) -> AsyncIterator[tuple[Store, LeasedLog]]:
    """Run the block during the first attempt, and then let the restore end."""
    log = LeasedLog()
    async with open_store(log) as store:
        ready = Node(id="one", spec=NodeSpec(), status=NodeStatus(state="ready"))
        await store.commit(
            [PutObject(Cluster(id="cluster", volume_restores=[new_restore()])), PutObject(ready), *changes]
        )
        log.become_leader(term)
        async with background_tasks(
            run_controllers(store, lambda: [VolumeRestoreController(store, VAULT, node.restore)])
        ):
            await asyncio.sleep(10)
            yield store, log
            await asyncio.sleep(600)


@pytest.mark.parametrize(
    ("errors", "state", "attempts"),
    [
        ([NoSpace("full")], "failed", 1),
        ([Unavailable("lost")], "restored", 2),
        ([Unavailable("lost")] * 9, "failed", 3),
    ],
)
def test_only_interruptions_are_retried(errors: list[Exception], state: str, attempts: int) -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        node = ScriptedNode(*errors)
        async with restoring(node) as (store, _log):
            assert stored(store.view()).state == "restoring"
        assert (stored(store.view()).state, node.attempts) == (state, attempts)

    run(scenario)


def test_restore_ends_once_the_replaced_data_is_reported_or_the_report_is_overdue() -> None:
    older = VolumeState(epoch=2, preserved_volumes=[f"{SHARED}.before-2"])
    newer = VolumeState(epoch=3, preserved_volumes=[f"{SHARED}.before-2", f"{SHARED}.before-3"])
    placement = VolumePlacement(
        id="placement", spec=VolumePlacementSpec(name=SHARED), primary="one", states={"one": older}
    )

    async def scenario(_: VirtualTimeLoop) -> None:
        for is_reported in (True, False):
            async with restoring(ScriptedNode(), 9999, PutObject(placement)) as (store, _log):
                await asyncio.sleep(51)  # the node has responded a moment ago
                assert stored(store.view()).state == "restoring"

                if is_reported:
                    await update_object(
                        store, VolumePlacement, "placement", lambda old: replace(old, states={"one": newer})
                    )
                await asyncio.sleep(0.5 if is_reported else 3)
                assert stored(store.view()).state == "restored"

    run(scenario)


def test_next_leader_repeats_the_attempt() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        node = ScriptedNode()
        async with restoring(node, term=5) as (store, log):
            await asyncio.sleep(100)
            log.become_leader(9999)
        assert (stored(store.view()).state, node.attempts) == ("restored", 2)

    run(scenario)


def test_cancellation_interrupts_the_attempt_and_asks_the_node_for_the_result() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        node = ScriptedNode()
        async with restoring(node) as (store, _log):
            await store.commit([store_restore(store.view(), replace(stored(store.view()), canceled=True))])
        assert (stored(store.view()).error, node.attempts) == ("the restore was canceled", 2)

    run(scenario)


def test_restore_fails_if_its_node_stays_down() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with restoring(ScriptedNode()) as (store, _log):
            await update_object(store, Node, "one", lambda node: replace(node, status=NodeStatus(state="down")))
        assert stored(store.view()).state == "failed"

    run(scenario)
