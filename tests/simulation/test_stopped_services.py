"""Tests on the simulated cluster what stopping, creating and removing single services does to their tasks and volumes."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Service, TaskState, Volume
from manager.api.logs.merged_logs import find_replaced_task_ids
from manager.stacks.deploys.no_start import without_starting_services
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.service_removal import plan_service_removal
from manager.stacks.services.rerun import start_service
from manager.state.services.health import assess_health
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation


def definition(image: str = "app:1", volumes: tuple[str, ...] = (), **deploy: Any) -> dict[str, Any]:
    return {"image": image, "volumes": [*volumes], "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}, **deploy}}


def deploy(cluster: Simulation, *, no_start: bool = False, **services: dict[str, Any]) -> None:
    project = {"services": services, "volumes": {"own": {}, "shared": {}}}
    planned = plan_deploy(cluster.view, prepare_deployment("shop", Deployment(project=project)), Vault(bytes(32)))
    if no_start:
        planned = without_starting_services(cluster.view, planned)
    cluster.commit(*planned.changes)
    cluster.advance(120)


def web(cluster: Simulation) -> Service:
    return cluster.view.find(Service, "name", "shop_web")[0]


def stop(cluster: Simulation) -> None:
    cluster.commit(PutObject(replace(web(cluster), stopped=True)))
    cluster.advance(60)


def start(cluster: Simulation) -> None:
    cluster.commit(*start_service(cluster.view, web(cluster), cluster.new_id))
    cluster.advance(60)


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    for name in ("one", "two", "three"):
        simulation.add_node(name)
    return simulation


@pytest.mark.parametrize("mode", [{"replicas": 2}, {"mode": "global"}])
def test_stopped_tasks_stay_until_they_are_replaced(cluster: Simulation, mode: dict[str, Any]) -> None:
    deploy(cluster, web=definition(**mode))
    ids = {task.id for task in cluster.running(web(cluster).id)}
    stop(cluster)
    tasks = cluster.tasks(web(cluster).id)
    assert {task.id: task.status.state for task in tasks} == dict.fromkeys(ids, TaskState.SHUTDOWN)
    assert not find_replaced_task_ids(tasks)

    start(cluster)
    assert len(cluster.running(web(cluster).id)) == len(ids)
    assert find_replaced_task_ids(cluster.tasks(web(cluster).id)) == ids


def test_started_task_returns_to_the_node_with_its_files(cluster: Simulation) -> None:
    deploy(cluster, web=definition())
    node = cluster.running(web(cluster).id)[0].node_id
    stop(cluster)
    crowd = definition(replicas=3, placement={"constraints": [f"node.id=={node}"]})
    prepared = prepare_deployment("blog", Deployment(project={"services": {"crowd": crowd}}))
    cluster.commit(*plan_deploy(cluster.view, prepared, Vault(bytes(32))).changes)
    cluster.advance(60)

    start(cluster)
    assert cluster.running(web(cluster).id)[0].node_id == node


def test_stop_completes_while_the_node_is_down(cluster: Simulation) -> None:
    deploy(cluster, web=definition(mode="global"))
    cluster.set_node("one", state="down")
    stop(cluster)
    assert assess_health(cluster.view, web(cluster)).reason == ""


def test_start_reruns_a_task_that_had_finished_before_the_stop(cluster: Simulation) -> None:
    deploy(cluster, web=definition(restart_policy={"condition": "none"}))
    cluster.report(cluster.running(web(cluster).id)[0], TaskState.COMPLETE)
    stop(cluster)
    start(cluster)
    assert len(cluster.running(web(cluster).id)) == 1


def test_scaling_down_removes_the_surplus_stopped_tasks(cluster: Simulation) -> None:
    deploy(cluster, web=definition(replicas=3))
    stop(cluster)
    deploy(cluster, web=definition(replicas=1))
    assert {task.slot for task in cluster.tasks(web(cluster).id)} == {1}


def test_create_starts_nothing_and_stops_nothing(cluster: Simulation) -> None:
    for image in ("app:1", "app:1", "app:2"):
        deploy(cluster, no_start=True, web=definition(image))
        assert not cluster.tasks(web(cluster).id)
    start(cluster)
    deploy(cluster, no_start=True, web=definition("app:2"))
    assert len(cluster.running(web(cluster).id)) == 1


def test_create_does_not_rerun_an_exited_service(cluster: Simulation) -> None:
    once = definition(restart_policy={"condition": "none"})
    deploy(cluster, web=once)
    cluster.report(cluster.running(web(cluster).id)[0], TaskState.COMPLETE)
    cluster.advance(60)
    deploy(cluster, no_start=True, web=once)
    assert len(cluster.tasks(web(cluster).id)) == 1


def test_removing_the_last_service_keeps_the_volumes_of_those_removed_earlier(cluster: Simulation) -> None:
    deploy(cluster, web=definition(volumes=("own:/a",)), db=definition(volumes=("shared:/b",)))
    cluster.commit(*plan_service_removal(cluster.view, "shop", ["shop_db"])[0])
    cluster.commit(*plan_service_removal(cluster.view, "shop", ["shop_web"], volumes=True)[0])
    assert {volume.spec.name for volume in cluster.view.all(Volume)} == {"shop_own"}


def test_removing_a_service_keeps_the_volumes_that_others_mount(cluster: Simulation) -> None:
    deploy(cluster, web=definition(volumes=("own:/a", "shared:/b")), db=definition(volumes=("shared:/b",)))
    changes, _ = plan_service_removal(cluster.view, "shop", ["shop_web"], volumes=True, anonymous_volumes=True)
    cluster.commit(*changes)
    assert {volume.spec.name for volume in cluster.view.all(Volume)} == {"shop_own", "shop_web.*"}
    assert [service.spec.name for service in cluster.view.all(Service)] == ["shop_db"]
