"""Tests that a value from the shell of an earlier deploy is not lost unnoticed."""

import os
from unittest.mock import patch

import pytest

from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import STACK_PATH, Checkout, decline

pytestmark = pytest.mark.long

LOSS = "would lose their deployed values to an empty one, a sample or a default: API_KEY"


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
        (compose("environment: {KEY: '${API_KEY:-none}'}"), "none"),
        (REFERENCE, ""),
        (REFERENCE | {".env": "API_KEY=exported"}, "exported"),
    ],
)
def test_first_commit_deploys_if_no_value_is_lost(laptop: Checkout, files: dict[str, str], value: str) -> None:
    deploy(laptop, files, API_KEY=value)
    follow(laptop, files | {".env": "API_KEY=committed"} if ".env" in files else files)


def test_first_commit_can_change_a_committed_value(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE | {".env": "API_KEY=first"})
    follow(laptop, REFERENCE | {".env": "API_KEY=second"})
    assert laptop.environment() == {"KEY": "second"}


def test_first_commit_fails_if_the_stack_follows_again_after_a_stop(laptop: Checkout) -> None:
    follow(laptop, REFERENCE)
    laptop.shoal("stack follow --stop shop")
    deploy(laptop, REFERENCE, API_KEY="live")
    follow(laptop, REFERENCE, code=1)
    assert laptop.environment() == {"KEY": "live"}


LOSS_LAYOUTS = LAYOUTS | {
    "empty default": compose("environment: {KEY: '${API_KEY:-}'}"),
    "empty sample": REFERENCE | {".env": "API_KEY="},
    "alternative": compose("command: 'serve ${API_KEY:+--key=$API_KEY}'"),
    "build argument": compose("build: {context: ., args: [API_KEY]}") | {"Dockerfile": "FROM scratch\nLABEL image=1\n"},
}
TWO_SERVICES = {
    "compose.yaml": """
services:
  web: {image: app, environment: [API_KEY], volumes: ['data:/data']}
  jobs: {image: app, environment: [API_KEY]}
  db: {image: db}
volumes: {data: {}}
"""
}


@pytest.mark.parametrize("shell", [{}, {"API_KEY": ""}])
@pytest.mark.parametrize("layout", LOSS_LAYOUTS)
def test_up_stops_once(laptop: Checkout, layout: str, shell: dict[str, str]) -> None:
    deploy(laptop, LOSS_LAYOUTS[layout], API_KEY="live")
    with patch.dict(os.environ, shell):
        output = laptop.shoal("up --wait", 1)
        assert (output.count(LOSS), output.count("shoal env"), laptop.revision()) == (1, 1, 1)
        laptop.shoal("up --wait --yes")
        assert LOSS not in laptop.shoal("up --wait")


@pytest.mark.parametrize(
    "files",
    [
        compose("secrets: [key]", "secrets: {key: {environment: API_KEY}}"),
        compose("environment: {KEY: '${API_KEY-sample}'}"),
    ],
)
def test_up_stops_for_an_empty_value_where_an_unset_one_differs(laptop: Checkout, files: dict[str, str]) -> None:
    deploy(laptop, files, API_KEY="live")
    with patch.dict(os.environ, API_KEY=""):
        assert LOSS in laptop.shoal("up --wait", 1)


@pytest.mark.parametrize(
    "files",
    [
        compose("environment: {KEY: '${API_KEY:-sample}'}"),
        compose("environment: {KEY: '${OTHER:-${API_KEY}}'}") | {".env": "OTHER=other"},
        compose("user: app"),
    ],
)
def test_up_deploys_a_change_that_empties_nothing(laptop: Checkout, files: dict[str, str]) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    laptop.write(files)
    assert LOSS not in laptop.shoal("up --wait")


def test_stored_empty_value_is_intended(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    laptop.shoal("env set -p shop API_KEY=")
    assert LOSS not in laptop.shoal("up --wait")


def test_partial_deploy_stops_only_for_its_services(laptop: Checkout) -> None:
    deploy(laptop, TWO_SERVICES, API_KEY="live")
    laptop.shoal("up --wait db")
    assert "services.jobs" not in laptop.shoal("up --wait web", 1)
    laptop.shoal("up --wait --yes web")
    laptop.shoal("up --wait web")
    assert "services.web" not in laptop.shoal("up --wait", 1)


@pytest.mark.parametrize("files", [REFERENCE, TWO_SERVICES])
def test_up_stops_after_down(laptop: Checkout, files: dict[str, str]) -> None:
    deploy(laptop, files, API_KEY="live")
    laptop.shoal("down")
    assert LOSS in laptop.shoal("up --wait", 1)
    laptop.shoal("up --wait --yes")
    laptop.shoal("down")
    assert LOSS not in laptop.shoal("up --wait")


def test_plan_names_the_loss_after_down_until_its_data_is_deleted(laptop: Checkout) -> None:
    deploy(laptop, TWO_SERVICES, API_KEY="live")
    laptop.shoal("down")
    assert LOSS in laptop.shoal("plan", 2)
    laptop.shoal("down -v")
    assert LOSS not in laptop.shoal("plan", 2)


def test_later_commit_keeps_the_value_of_a_manual_deploy(laptop: Checkout) -> None:
    follow(laptop, REFERENCE)
    deploy(laptop, REFERENCE, API_KEY="live")
    follow(laptop, REFERENCE, code=1)
    assert laptop.environment() == {"KEY": "live"}


def test_terminal_is_asked(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    with patch("cli.consent.is_interactive", return_value=True), patch("builtins.input", decline):
        assert LOSS in laptop.shoal("up --wait", 1)
    assert laptop.environment() == {"KEY": "live"}


@pytest.mark.parametrize("removal", ["down web", "down -v web", "compose rm -sf web"])
def test_shell_names_outlast_the_last_service(laptop: Checkout, removal: str) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    laptop.shoal(removal)
    laptop.cluster.wait(20)
    assert LOSS in laptop.shoal("up --wait", 1)
