"""Tests which unchanged services `up -V` gives new anonymous volumes on a server."""

import pytest

from common.compose.names import VOLUMES_RENEWED_LABEL
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

PROJECT = """
services:
  web: {image: app, restart: always, volumes: [/modules], depends_on: [db]}
  db: {image: db, restart: always, volumes: [/data]}
"""


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(("names", "expected"), [("web", {"web"}), ("web db", {"web", "db"}), ("", set())])
def test_unchanged_service_is_renewed_if_the_command_names_it(
    laptop: Checkout, names: str, expected: set[str], is_stopped: bool
) -> None:
    laptop.write({"compose.yaml": PROJECT})
    laptop.shoal("up --wait")
    if is_stopped:
        laptop.shoal("compose stop")

    laptop.shoal(f"up --wait -V {names}")
    renewed = {name for name in ("web", "db") if VOLUMES_RENEWED_LABEL in laptop.service(name)["Spec"]["Labels"]}
    assert renewed == expected
