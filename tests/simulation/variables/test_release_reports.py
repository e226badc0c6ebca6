"""Tests what `up`, `status` and `rollback` report about a release."""

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long


def release(laptop: Checkout, number: int) -> str:
    laptop.write({"compose.yaml": f"services: {{web: {{image: 'app:{number}', restart: always}}}}"})
    return laptop.shoal("up --wait")


def test_stack_without_routes_has_no_request_counts(laptop: Checkout) -> None:
    assert "Requests" not in release(laptop, 1)
    assert "Requests" not in laptop.shoal("status")


def test_second_rollback_keeps_its_target_and_names_the_flag(laptop: Checkout) -> None:
    for number in (1, 2, 3):
        release(laptop, number)
    assert "--to" not in laptop.shoal("rollback")
    assert "--to" not in laptop.shoal("rollback --dry-run --to 3")
    assert "shoal rollback --to REVISION" in laptop.shoal("rollback")
    assert laptop.container()["Image"].startswith("app:3")
