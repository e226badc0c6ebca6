"""Tests that `down` on a development node leaves another branch's services and data alone, as Compose does."""

import pytest

from cli.stack.deployed.node import DeployTargetNode
from common.model import Volume
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

MAIN = "services: {web: {image: app, volumes: ['cache:/cache']}}\nvolumes: {cache: {}}"
FEATURE = """
services:
  web: {image: app, volumes: ['cache:/cache']}
  db: {image: db, volumes: ['rows:/data']}
volumes: {cache: {}, rows: {}}
"""


@pytest.fixture(autouse=True)
def switch_branches(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", True)
    monkeypatch.setattr("manager.validation.node_policy.is_development_cluster", lambda view: True)
    for branch in (FEATURE, MAIN):
        laptop.write({"compose.yaml": branch})
        laptop.shoal("up -d")


def service_names(laptop: Checkout) -> list[str]:
    return [service["Spec"]["Name"] for service in laptop.cluster.get("/services")]


@pytest.mark.parametrize("is_down", [False, True])
def test_down_deletes_only_the_volumes_of_the_compose_file(laptop: Checkout, is_down: bool) -> None:
    if is_down:
        laptop.shoal("down")
    output = laptop.shoal("down -v")
    assert "not in the compose file: db" in output
    assert "shop_cache" in output
    assert "keeping volume shop_rows: service shop_db needs it" in output
    assert not laptop.cluster.world.view.find(Volume, "name", "shop_rows")
    assert service_names(laptop) == ["shop_db"]


def test_other_branch_finds_its_service_again(laptop: Checkout) -> None:
    database = laptop.service("db")["ID"]
    laptop.shoal("down")
    laptop.write({"compose.yaml": FEATURE})
    laptop.shoal("up -d")
    assert laptop.service("db")["ID"] == database


@pytest.mark.parametrize("flag", ["--remove-orphans", "-p shop"])
def test_orphans_are_removed_on_request(laptop: Checkout, flag: str) -> None:
    laptop.shoal(f"down {flag}")
    assert service_names(laptop) == []


def test_included_service_is_no_orphan(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "include: [feature.yaml]", "feature.yaml": FEATURE})
    laptop.shoal("down")
    assert service_names(laptop) == []
