"""Tests that a value from the shell of an earlier deploy is not lost unnoticed."""

import os
from unittest.mock import patch

import pytest

from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import STACK_PATH, Checkout

LOSS = "from its shell, and this one drops their values: API_KEY"


def compose(web: str, rest: str = "") -> dict[str, str]:
    return {"compose.yaml": f"services: {{web: {{image: app, {web}}}}}\n{rest}"}


REFERENCE = compose("environment: {KEY: '${API_KEY}'}")
LAYOUTS = {
    "reference": REFERENCE,
    "bare name": compose("environment: [API_KEY]"),
    "committed sample": REFERENCE | {".env": "API_KEY=sample"},
    "through .env": compose("environment: [URL]") | {".env": "URL=db://${API_KEY}"},
    "through env_file": compose("env_file: web.env") | {"web.env": "URL=db://$API_KEY"},
    "config": compose("configs: [key]", "configs: {key: {content: 'key=$API_KEY'}}"),
}


def deploy(laptop: Checkout, files: dict[str, str], **shell: str) -> None:
    laptop.write(files)
    GitRepository(laptop.directory).commit({})
    with patch.dict(os.environ, shell):
        laptop.shoal("up --wait")


def follow(laptop: Checkout, files: dict[str, str], code: int = 0) -> None:
    laptop.shoal(f"stack follow -p shop {laptop.cluster.push('shop', files)}")
    laptop.shoal("stack sync shop", code)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_first_commit_fails_until_the_value_is_stored(laptop: Checkout, layout: str) -> None:
    deploy(laptop, LAYOUTS[layout], API_KEY="live")
    before = laptop.container()
    follow(laptop, LAYOUTS[layout], code=1)
    assert LOSS in laptop.cluster.get(STACK_PATH)["Trouble"]

    laptop.shoal("env set -p shop API_KEY=live")
    laptop.shoal("stack sync shop")
    assert laptop.container() == before


@pytest.mark.parametrize(
    ("files", "value"),
    [
        (compose("environment: {KEY: '${API_KEY:-none}'}"), "live"),
        (compose("environment: {KEY: '${API_KEY-}'}"), "live"),
        (REFERENCE, ""),
        (REFERENCE | {".env": "API_KEY=exported"}, "exported"),
    ],
)
def test_first_commit_deploys_if_no_required_value_is_lost(laptop: Checkout, files: dict[str, str], value: str) -> None:
    deploy(laptop, files, API_KEY=value)
    follow(laptop, files | {".env": "API_KEY=committed"} if ".env" in files else files)


def test_first_commit_can_change_a_committed_value(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE | {".env": "API_KEY=first"})
    follow(laptop, REFERENCE | {".env": "API_KEY=second"})
    assert laptop.environment() == {"KEY": "second"}


def test_later_commit_replaces_the_value_of_a_manual_deploy(laptop: Checkout) -> None:
    follow(laptop, REFERENCE)
    deploy(laptop, REFERENCE, API_KEY="live")
    follow(laptop, REFERENCE)
    assert laptop.environment() == {"KEY": ""}


def test_first_commit_fails_if_the_stack_follows_again_after_a_stop(laptop: Checkout) -> None:
    follow(laptop, REFERENCE)
    laptop.shoal("stack follow --stop shop")
    deploy(laptop, REFERENCE, API_KEY="live")
    follow(laptop, REFERENCE, code=1)
    assert laptop.environment() == {"KEY": "live"}


def test_other_deploys_warn_without_a_question(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    with patch.dict(os.environ, API_KEY="rotated"):
        assert LOSS not in laptop.shoal("up --wait")
    with patch.dict(os.environ, API_KEY=""):  # a CI secret that does not exist
        assert LOSS in laptop.shoal("plan", 2)
    with patch("cli.stack.confirm.confirmation.is_interactive", return_value=True):
        assert LOSS in laptop.shoal("up --wait")
    assert LOSS not in laptop.shoal("up --wait")
