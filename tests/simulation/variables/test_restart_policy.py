"""Tests the commands that report or turn off the restart policy of a service whose files set none."""

import pytest
from msgspec.structs import replace

from common.model import Service, Task, TaskState
from manager.state.tasks.default_restart import can_restart_by_default
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout
from tests.simulation.variables.containers import live_tasks, read_status


def deploy(laptop: Checkout, keys: str = "") -> None:
    laptop.write({"compose.yaml": f"services: {{db: {{image: db, volumes: ['/data'], {keys}}}}}"})
    laptop.shoal("up --wait")


def find_service(laptop: Checkout) -> Service:
    return laptop.cluster.world.view.get(Service, laptop.service("db")["ID"])


@pytest.mark.parametrize(
    ("keys", "listening_ports", "is_reported"),
    [("", (5432,), True), ("ports: ['8080:80']", (), True), ("", (), False), ("restart: on-failure", (5432,), False)],
)
def test_server_that_exited_with_0_is_reported(
    laptop: Checkout, keys: str, listening_ports: tuple[int, ...], is_reported: bool
) -> None:
    deploy(laptop, keys)
    assert "no restart policy" not in read_status(laptop)

    world = laptop.cluster.world
    (task,) = live_tasks(laptop)
    exited = replace(task, status=replace(task.status, state=TaskState.COMPLETE, timestamp=world.now))
    world.commit(PutObject(exited), PutObject(replace(find_service(laptop), listening_ports=listening_ports)))
    laptop.cluster.wait(60)
    assert ("it has no restart policy, so it stays down" in read_status(laptop)) is is_reported


def test_advice_for_a_service_that_stays_down_names_start_and_the_policy(laptop: Checkout) -> None:
    deploy(laptop, "restart: 'no'")
    world = laptop.cluster.world
    (task,) = live_tasks(laptop)
    failed = replace(task.status, state=TaskState.FAILED, err="task: non-zero exit (255)", timestamp=world.now)
    world.commit(PutObject(replace(task, status=failed)))
    laptop.cluster.wait(60)

    status = " ".join(laptop.shoal("status", code=1).split())
    assert "run `shoal start shop_db`; to keep it running, set `restart: always`" in status


def test_failed_migration_is_not_advised_to_restart_always(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {db: {image: db, restart: 'no'}, app: {image: app, depends_on: [db]}}"})
    laptop.shoal("up --wait")
    world = laptop.cluster.world
    app = world.view.get(Service, laptop.service("app")["ID"])
    waits = [replace(dependency, condition="completed") for dependency in app.spec.depends_on]  # `up` would block on it
    world.commit(PutObject(replace(app, spec=replace(app.spec, depends_on=waits))))

    (task,) = world.view.find(Task, "service", find_service(laptop).id)
    failed = replace(task.status, state=TaskState.FAILED, err="task: non-zero exit (1)", timestamp=world.now)
    world.commit(PutObject(replace(task, status=failed)))
    laptop.cluster.wait(60)

    status = " ".join(laptop.shoal("status", code=1).split())
    assert "`shoal service logs shop_db`" in status
    assert "restart: always" not in status


@pytest.mark.parametrize("option", ["--restart-condition none", "--label-rm shoal.default-restart"])
def test_update_turns_the_default_off(laptop: Checkout, option: str) -> None:
    deploy(laptop)
    laptop.shoal("service update --label-add a=b shop_db")
    assert can_restart_by_default(find_service(laptop).spec)

    laptop.shoal(f"service update {option} shop_db")
    assert not can_restart_by_default(find_service(laptop).spec)
