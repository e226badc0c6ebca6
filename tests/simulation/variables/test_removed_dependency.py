"""Tests that an update never waits forever for a dependency that no longer exists."""

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

COMPOSE = """
services:
  db: {image: db, restart: always}
  web: {image: app, restart: always, environment: [KEY], depends_on: [db]}
"""


@pytest.fixture(autouse=True)
def first_release(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": COMPOSE})
    laptop.shoal("env set KEY=1")
    laptop.shoal("up --wait")


def test_variable_reaches_a_rolled_back_service_whose_dependency_left_the_file(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: 'app:2', restart: always, environment: [KEY]}}"})
    laptop.shoal("up --wait --remove-orphans")
    laptop.shoal("service rollback shop_web")

    laptop.shoal("env set KEY=2 --apply")
    assert laptop.environment() == {"KEY": "2"}


def test_update_is_rolled_back_if_its_dependency_was_removed_directly(laptop: Checkout) -> None:
    laptop.shoal("service rm shop_db")
    assert "dependency db was removed" in laptop.shoal("service update --env-add KEY=2 shop_web", 1)
    assert laptop.environment() == {"KEY": "1"}
