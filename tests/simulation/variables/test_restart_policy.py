"""Tests the commands that report or turn off the restart policy of a service whose files set none."""

import pytest
from msgspec.structs import replace

from common.model import Service, TaskState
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


@pytest.mark.parametrize("option", ["--restart-condition none", "--label-rm shoal.default-restart"])
def test_update_turns_the_default_off(laptop: Checkout, option: str) -> None:
    deploy(laptop)
    laptop.shoal("service update --label-add a=b shop_db")
    assert can_restart_by_default(find_service(laptop).spec)

    laptop.shoal(f"service update {option} shop_db")
    assert not can_restart_by_default(find_service(laptop).spec)
