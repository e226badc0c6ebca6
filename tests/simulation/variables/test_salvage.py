"""Tests `shoal volume salvage` for a deployed project, up to the point at which its node takes over."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from common.model import Network, NetworkSpec, Node, Service, Task, VolumeState
from common.specs.project_mounts import mounted_images
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

COMPOSE = """
services:
  db:
    image: db
    restart: always
    ports: ["127.0.0.1:5432:5432"]
    environment: {FORMAT: "{{literal}}"}
    secrets: [password]
    volumes: ["./data:/data", "./init:/init"]
secrets:
  password: {file: ./password}
"""
VOLUME = "shop_path.data"


@pytest.fixture(autouse=True)
def set_aside_data(laptop: Checkout) -> None:
    (laptop.directory / "init").mkdir()
    laptop.write({"compose.yaml": COMPOSE, "init/release": "1", "password": "hunter2"})
    laptop.shoal("up --wait")
    world = laptop.cluster.world
    world.commit(PutObject(Network(id="none", spec=NetworkSpec(name="none", driver="null", scope="swarm"))))
    placement = find_volume_placement(world.view, VOLUME)
    other = next(node.id for node in world.view.all(Node) if node.id != placement.primary)
    states = {**placement.states, other: VolumeState(preserved_volumes=[f"{VOLUME}.before-2"])}
    world.commit(PutObject(replace(placement, states=states)))


def test_job_runs_next_to_the_service_until_an_interrupt(laptop: Checkout) -> None:
    world = laptop.cluster.world
    before = laptop.service("db")

    def check_and_interrupt(_: object, response: dict[str, str]) -> None:
        (job,) = world.view.find(Service, "name", response["Job"])
        (service,) = world.view.find(Service, "name", "shop_db")
        world.run(5, lambda: any(task.node_id for task in world.view.find(Task, "service", job.id)))
        (task,) = world.view.find(Task, "service", job.id)
        assert task.node_id not in ("", find_volume_placement(world.view, VOLUME).primary)

        container = job.spec.task_template.container_spec
        original = service.spec.task_template.container_spec
        assert (container.env, container.secrets) == (original.env, original.secrets)
        assert mounted_images(container.mounts) == mounted_images(original.mounts)
        assert not job.spec.endpoint_spec.ports
        assert response["Copies"] == [f"{VOLUME}.before-2"]
        raise KeyboardInterrupt

    with patch("cli.commands.volume.salvage._run_job", check_and_interrupt):
        assert "Removing the copy" in laptop.shoal("volume salvage --service db ./data")
    laptop.cluster.wait(30)
    assert [service.spec.name for service in world.view.all(Service)] == ["shop_db"]
    assert laptop.service("db") == before


def test_unknown_set_aside_volume_lists_the_choices(laptop: Checkout) -> None:
    assert f"--to {VOLUME}.before-2 --on" in laptop.shoal("volume salvage --to other ./data", 1)
