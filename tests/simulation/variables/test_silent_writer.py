"""Tests the commands of a user whose sole writer of shared storage is on a node that is down."""

import pytest

from common.model import Task
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

FILE = """
services:
  db: {image: db, volumes: ['files:/files']}
  web: {image: app, depends_on: [db]}
volumes:
  files: {driver_opts: {type: nfs, o: addr=nas, device: ':/db'}}
"""


@pytest.fixture(autouse=True)
def lose_node_of_writer(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": FILE})
    laptop.shoal("up -d")
    world = laptop.cluster.world
    (writer,) = (task for task in world.view.all(Task) if task.is_exclusive)
    world.powered_off.add(writer.node_id)
    world.set_node(writer.node_id, state="down")
    laptop.cluster.wait(20)


def test_down_returns_and_the_next_writer_still_waits(laptop: Checkout) -> None:
    laptop.shoal("down")
    assert "may still be writing" in laptop.shoal("up -d", code=1)


def test_status_suggests_repinning_only_the_writer(laptop: Checkout) -> None:
    laptop.shoal("up -d --force-recreate", code=1)
    status = " ".join(laptop.shoal("status", code=1).split())
    assert "repin shop_db" in status
    assert "repin shop_web" not in status


def test_status_names_the_volume_and_repin_reports_no_pin(laptop: Checkout) -> None:
    assert "writing to volume shop_files" in " ".join(laptop.shoal("status", code=1).split())

    node = min({*laptop.cluster.nodes} - laptop.cluster.world.powered_off)
    output = laptop.shoal(f"service repin shop_db {node}")
    assert "shop_db no longer waits for its previous task" in output
    assert "Pinned" not in output
