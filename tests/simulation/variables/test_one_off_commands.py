"""Tests what `compose run` reports about its dependencies, and which variables it passes."""

import os
from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

COMPOSE = """
services:
  db: {image: db, restart: always}
  api: {build: ., image: api, restart: always}
  jobs: {image: api, restart: always}
  web: {image: 'app:${TAG}', environment: {KEY: '${KEY}'}, restart: always}
  tests: {image: tests, profiles: [test], depends_on: [db, api, jobs, web], environment: {OWN: service}}
"""
RUN = "compose run --detach tests"


@pytest.fixture(autouse=True)
def first_release(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": COMPOSE, "Dockerfile": "FROM scratch\nLABEL image=1\n", ".env": "TAG=v1\nKEY=old"})
    laptop.shoal("up --build --wait")


def list_warnings(output: str) -> list[str]:
    return [line for line in output.splitlines() if "WARNING" in line]


def test_run_names_only_the_dependencies_that_differ(laptop: Checkout) -> None:
    laptop.shoal("compose stop db")
    assert list_warnings(laptop.shoal(RUN)) == []

    before = laptop.service()
    laptop.write({".env": "TAG=v2\nKEY=hunter2"})
    [warning] = list_warnings(laptop.shoal(RUN))
    assert "dependency web differs" in warning
    assert "image" in warning
    assert "KEY" in warning
    assert "hunter2" not in warning
    assert laptop.service() == before


def test_run_names_a_dependency_that_was_changed_directly(laptop: Checkout) -> None:
    laptop.shoal("service update --image db:other shop_db")
    assert "dependency db differs from your file in image," in laptop.shoal(RUN)


def test_invalid_definition_of_a_kept_dependency_does_not_stop_the_command(laptop: Checkout) -> None:
    laptop.write({".env": "TAG=not/valid:\nKEY=old"})
    assert "could not be compared" in laptop.shoal(RUN)


@pytest.mark.parametrize(("options", "expected"), [("", "dotenv"), ("--env-file other.env", "other")])
def test_bare_name_is_read_from_the_project_variables(laptop: Checkout, options: str, expected: str) -> None:
    for file, value in {".env": "dotenv", "other.env": "other"}.items():
        laptop.write({file: f"TAG=v1\nKEY=old\nFILE={value}\nOWN={value}\nBOTH={value}"})
    with patch.dict(os.environ, BOTH="shell"):
        output = laptop.shoal(f"compose {options} run -d --no-deps -e FILE -e OWN -e BOTH -e ABSENT tests")
    environment = laptop.environment(output.split()[-1].removeprefix("shop_"))
    assert environment == {"FILE": expected, "OWN": "service", "BOTH": "shell"}
