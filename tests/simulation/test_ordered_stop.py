"""Tests that the control loops finish an ordered stop or removal from one transaction."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.errors import Conflict, ShoalError
from common.model import Network, Service, SlotPin, Stack, Task, TaskState, Volume
from common.model.service import Dependency
from manager.stacks.removal.service_removal import plan_service_removal
from manager.stacks.removal.teardown import plan_stack_removal, remove_in_order
from manager.stacks.services.rerun import start_service
from manager.state.services.health import assess_health
from manager.state.services.stop_order import mark_stopped_in_order
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from manager.validation.operations import check_operations_undisturbed
from tests.simulation.cluster import Simulation
from tests.simulation.test_stopped_services import definition, deploy


def needing(dependency: str, **options: Any) -> dict[str, Any]:
    return {**definition(**options), "depends_on": {dependency: {"condition": "service_started"}}}


SHOP = {
    "proxy": needing("web"),
    "web": needing("db", mode="global"),
    "worker": needing("db", volumes=("own:/a", "shared:/b")),
    "db": definition(volumes=("shared:/b",)),
}


def deploy_shop() -> Simulation:
    simulation = Simulation()
    simulation.add_node("one")
    deploy(simulation, **SHOP)
    return simulation


@pytest.fixture
def cluster() -> Simulation:
    return deploy_shop()


def service(cluster: Simulation, key: str) -> Service:
    return cluster.view.find(Service, "name", f"shop_{key}")[0]


def running(cluster: Simulation) -> set[str]:
    return {each.spec.name.removeprefix("shop_") for each in cluster.view.all(Service) if cluster.running(each.id)}


def stop(cluster: Simulation, *keys: str, timeout: int | None = None) -> None:
    services = [service(cluster, key) for key in keys or SHOP]
    cluster.commit(*map(PutObject, mark_stopped_in_order(cluster.view, services, timeout)))
    cluster.settle()


def down(cluster: Simulation, *, volumes: bool = False) -> None:
    cluster.commit(*plan_stack_removal(cluster.view, "shop", volumes=volumes, remove=remove_in_order)[0])
    cluster.settle()


def exit_stopping_tasks(cluster: Simulation, *, changes_leader: bool = False) -> None:
    for task in [*cluster.view.all(Task)]:
        if not should_task_run(task) and not task.status.state.terminal:
            cluster.report(task, TaskState.SHUTDOWN)
    if changes_leader:
        cluster.change_leader()
    cluster.settle()


@pytest.mark.parametrize("changes_leader", [False, True])
@pytest.mark.parametrize("operation", [stop, down])
def test_services_stop_concurrently_but_after_their_dependents(
    cluster: Simulation, operation: Any, changes_leader: bool
) -> None:
    operation(cluster)
    assert assess_health(cluster.view, service(cluster, "web")).reason == "waiting for shop_proxy to stop"
    for expected in ({"web", "db"}, {"db"}, set()):
        assert running(cluster) == expected
        exit_stopping_tasks(cluster, changes_leader=changes_leader)
    assert not any(each.stop for each in cluster.view.all(Service))


def test_order_holds_across_a_service_without_tasks(cluster: Simulation) -> None:
    stop(cluster, "web", "worker")
    exit_stopping_tasks(cluster)
    assert running(cluster) == {"proxy", "db"}
    stop(cluster)
    assert running(cluster) == {"db"}


def test_repeated_stop_keeps_the_order(cluster: Simulation) -> None:
    stop(cluster)
    stop(cluster, "db")
    down(cluster)
    assert running(cluster) == {"web", "db"}


def test_dependency_cycle_does_not_block_a_stop(cluster: Simulation) -> None:
    db = service(cluster, "db")
    cluster.commit(PutObject(replace(db, spec=replace(db.spec, depends_on=[Dependency(service="proxy")]))))
    stop(cluster)
    cluster.advance(60)
    assert not running(cluster)


def test_timeout_starts_with_the_turn_of_each_service(cluster: Simulation) -> None:
    stop(cluster, timeout=3)
    timed = {each.spec.name for each in cluster.view.all(Service) if each.stop and each.stop.kill_at}
    assert timed == {"shop_proxy", "shop_worker"}


def test_up_during_a_stop_keeps_the_tasks_that_still_run(cluster: Simulation) -> None:
    tasks = cluster.running(service(cluster, "db").id)
    stop(cluster)
    deploy(cluster, **SHOP)
    assert running(cluster) == {*SHOP}
    assert cluster.running(service(cluster, "db").id) == tasks


def test_service_reports_that_it_waits_for_a_stopped_dependency(cluster: Simulation) -> None:
    stop(cluster)
    cluster.advance(60)
    cluster.commit(*start_service(cluster.view, service(cluster, "worker"), cluster.new_id))
    cluster.advance(60)
    assert assess_health(cluster.view, service(cluster, "worker")).dependency_stopped


@pytest.mark.parametrize("loses_node", [False, True])
def test_down_leaves_nothing_behind(cluster: Simulation, loses_node: bool) -> None:
    down(cluster, volumes=True)
    if loses_node:
        cluster.set_node("one", state="down")
    cluster.change_leader()
    cluster.advance(60)
    assert not any(cluster.view.count(kind) for kind in (Service, Task, Stack, SlotPin))
    assert [network.id for network in cluster.view.all(Network)] == ["ingress"]
    assert {"shop_own", "shop_shared"} <= {volume.spec.name for volume in cluster.view.all(Volume)}


def test_nothing_starts_until_down_has_finished(cluster: Simulation) -> None:
    down(cluster)
    with pytest.raises(Conflict, match="still being removed"):
        check_operations_undisturbed(cluster.view, start_service(cluster.view, service(cluster, "db"), cluster.new_id))
    for _ in range(3):
        with pytest.raises(ShoalError, match="still being removed"):
            deploy(cluster, **SHOP)
        exit_stopping_tasks(cluster)
    deploy(cluster, **SHOP)
    assert running(cluster) == {*SHOP}


def test_second_down_does_not_delete_the_volumes_that_the_first_keeps(cluster: Simulation) -> None:
    down(cluster)
    down(cluster, volumes=True)
    assert not cluster.view.count(Volume)


def test_removed_dependents_keep_their_own_volumes(cluster: Simulation) -> None:
    changes, _ = plan_service_removal(
        cluster.view, "shop", ["shop_db"], volumes=True, dependents=["shop_worker"], remove=remove_in_order
    )
    cluster.commit(*changes)
    cluster.advance(60)
    assert running(cluster) == {"proxy", "web"}
    assert {volume.spec.name for volume in cluster.view.all(Volume)} == {"shop_shared"}
