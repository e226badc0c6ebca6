"""Tests that repeating `stack follow` does not undo a rollback unnoticed."""

from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout, decline

pytestmark = pytest.mark.long

WARNING = "undoes the rollback"


def push(laptop: Checkout, release: str) -> str:
    compose = f"services: {{web: {{image: app, environment: {{RELEASE: {release}}}}}}}"
    return laptop.cluster.push("shop", {"compose.yaml": compose})


def sync(laptop: Checkout) -> str:
    laptop.shoal("stack sync shop")
    laptop.cluster.wait(60)
    return laptop.environment()["RELEASE"]


@pytest.fixture
def follow(laptop: Checkout) -> str:
    """Return the command with which the stack follows. Its second commit was rolled back."""
    command = f"stack follow -p shop {push(laptop, 'good')}"
    laptop.shoal(command)
    sync(laptop)
    push(laptop, "bad")
    sync(laptop)
    laptop.shoal("rollback -p shop")
    return command


@pytest.mark.parametrize("options", ["--yes", "--yes --every 1m"])
def test_yes_deploys_the_commit_again(laptop: Checkout, follow: str, options: str) -> None:
    assert WARNING in laptop.shoal(f"{follow} {options}")
    assert sync(laptop) == "bad"
    assert WARNING not in laptop.shoal(follow)


@pytest.mark.parametrize("is_terminal", [False, True])
def test_follow_stops_and_keeps_the_rollback(laptop: Checkout, follow: str, is_terminal: bool) -> None:
    with patch("cli.consent.is_interactive", return_value=is_terminal), patch("builtins.input", decline):
        assert WARNING in laptop.shoal(follow, 1)
    assert sync(laptop) == "good"


def test_other_interval_keeps_the_rollback_without_a_warning(laptop: Checkout, follow: str) -> None:
    assert WARNING not in laptop.shoal(f"{follow} --every 5m")
    assert sync(laptop) == "good"


def test_other_branch_gets_no_warning(laptop: Checkout, follow: str) -> None:
    assert WARNING not in laptop.shoal(f"{follow} --branch other")


def test_rollback_that_a_commit_has_replaced_gets_no_warning(laptop: Checkout, follow: str) -> None:
    push(laptop, "fixed")
    assert sync(laptop) == "fixed"
    assert WARNING not in laptop.shoal(follow)
