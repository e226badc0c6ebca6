"""Tests that a value from the shell of an earlier deploy is not lost unnoticed."""

import json
import os
from unittest.mock import patch

import pytest

from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import STACK_PATH, Checkout, decline

pytestmark = pytest.mark.long

LOSS = "from its shell, and this one drops their values: API_KEY"
EMPTIED = "would empty variables that the last deploy took from its shell: API_KEY"
ADVICE = "shoal stack strict on shop"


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


def test_other_deploys_note_the_loss(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    with patch.dict(os.environ, API_KEY="rotated"):
        assert LOSS not in laptop.shoal("up --wait")
    with patch.dict(os.environ, API_KEY=""):  # a CI secret that does not exist
        assert LOSS in laptop.shoal("plan", 2)
    assert LOSS in laptop.shoal("up --wait")
    assert LOSS not in laptop.shoal("up --wait")


EMPTIED_LAYOUTS = {name: files for name, files in LAYOUTS.items() if name != "committed sample"} | {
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


def deploy_strict(laptop: Checkout, files: dict[str, str]) -> None:
    deploy(laptop, files, API_KEY="live")
    laptop.shoal("stack strict on shop")


@pytest.mark.parametrize("shell", [{}, {"API_KEY": ""}])
@pytest.mark.parametrize("layout", EMPTIED_LAYOUTS)
def test_strict_stack_stops_once(laptop: Checkout, layout: str, shell: dict[str, str]) -> None:
    deploy_strict(laptop, EMPTIED_LAYOUTS[layout])
    with patch.dict(os.environ, shell):
        output = laptop.shoal("up --wait", 1)
        assert (EMPTIED in output, ADVICE in output, laptop.revision()) == (True, False, 1)
        laptop.shoal("up --wait --yes")
        assert EMPTIED not in laptop.shoal("up --wait")


@pytest.mark.parametrize(
    "files",
    [
        compose("secrets: [key]", "secrets: {key: {environment: API_KEY}}"),
        compose("environment: {KEY: '${API_KEY-sample}'}"),
    ],
)
def test_strict_stack_stops_for_an_empty_value_where_an_unset_one_differs(
    laptop: Checkout, files: dict[str, str]
) -> None:
    deploy_strict(laptop, files)
    with patch.dict(os.environ, API_KEY=""):
        assert EMPTIED in laptop.shoal("up --wait", 1)


@pytest.mark.parametrize(
    "files",
    [
        LAYOUTS["committed sample"],
        compose("environment: {KEY: '${API_KEY:-sample}'}"),
        compose("environment: {KEY: '${OTHER:-${API_KEY}}'}") | {".env": "OTHER=other"},
        compose("user: app"),
    ],
)
def test_strict_stack_deploys_a_change_that_empties_nothing(laptop: Checkout, files: dict[str, str]) -> None:
    deploy_strict(laptop, REFERENCE)
    laptop.write(files)
    assert EMPTIED not in laptop.shoal("up --wait")


def test_stored_empty_value_is_intended(laptop: Checkout) -> None:
    deploy_strict(laptop, REFERENCE)
    laptop.shoal("env set -p shop API_KEY=")
    assert EMPTIED not in laptop.shoal("up --wait")


def test_partial_deploy_stops_only_for_its_services(laptop: Checkout) -> None:
    deploy_strict(laptop, TWO_SERVICES)
    laptop.shoal("up --wait db")
    assert "services.jobs" not in laptop.shoal("up --wait web", 1)
    laptop.shoal("up --wait --yes web")
    laptop.shoal("up --wait web")
    assert "services.web" not in laptop.shoal("up --wait", 1)


@pytest.mark.parametrize("files", [REFERENCE, TWO_SERVICES])
def test_strict_stack_stops_after_down(laptop: Checkout, files: dict[str, str]) -> None:
    deploy_strict(laptop, files)
    laptop.shoal("down")
    assert EMPTIED in laptop.shoal("up --wait", 1)
    laptop.shoal("up --wait --yes")
    laptop.shoal("down")
    assert EMPTIED not in laptop.shoal("up --wait")


def test_stack_with_data_warns_after_down_until_its_data_is_deleted(laptop: Checkout) -> None:
    deploy(laptop, TWO_SERVICES, API_KEY="live")
    laptop.shoal("down")
    assert EMPTIED in laptop.shoal("plan", 2)
    laptop.shoal("down -v")
    assert EMPTIED not in laptop.shoal("plan", 2)


def test_later_commit_of_a_strict_stack_keeps_the_value_of_a_manual_deploy(laptop: Checkout) -> None:
    follow(laptop, REFERENCE)
    deploy_strict(laptop, REFERENCE)
    follow(laptop, REFERENCE, code=1)
    assert laptop.environment() == {"KEY": "live"}


def test_terminal_is_asked_without_the_setting(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    with patch("cli.stack.confirm.confirmation.is_interactive", return_value=True), patch("builtins.input", decline):
        assert EMPTIED in laptop.shoal("up --wait", 1)
    assert laptop.environment() == {"KEY": "live"}


def test_script_without_the_setting_is_advised_and_keeps_its_notes(laptop: Checkout) -> None:
    deploy(laptop, REFERENCE, API_KEY="live")
    output = laptop.shoal("up --detach --json")
    warning, _, body = output.partition("{")
    plan, _ = json.JSONDecoder().raw_decode("{" + body)
    assert (EMPTIED in warning, ADVICE in warning) == (True, True)
    assert [LOSS in note and ADVICE not in note for note in plan["Notes"]] == [True]
    assert laptop.environment() == {"KEY": ""}


@pytest.mark.parametrize("removal", ["down web", "down -v web", "compose rm -sf web"])
def test_shell_names_outlast_the_last_service(laptop: Checkout, removal: str) -> None:
    deploy_strict(laptop, REFERENCE)
    laptop.shoal(removal)
    laptop.cluster.wait(20)
    assert EMPTIED in laptop.shoal("up --wait", 1)


def test_stack_deploy_warns_that_it_ignores_the_strict_setting(laptop: Checkout) -> None:
    deploy_strict(laptop, REFERENCE)
    assert "does not cover `stack deploy`" in laptop.shoal("stack deploy -c compose.yaml shop")
    laptop.shoal("stack strict off shop")
    assert "does not cover" not in laptop.shoal("stack deploy -c compose.yaml shop")
