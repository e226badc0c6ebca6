"""Tests that rolling back code keeps the stored values that were rotated since."""

import json

import pytest

from common.fs.local_git import run_git
from tests.simulation.sequences.target import Disturbance
from tests.simulation.variables.checkout import Checkout, decline

pytestmark = pytest.mark.long

USES = [
    "environment: [KEY]",
    "environment: ['URL=pg://postgres:$KEY@db/RELEASE']",
    "command: serve --key=$KEY RELEASE",
    "env_file: .env",
    "env_file: reference.env",
    "environment: [DERIVED]",
    "secrets: [key]",
]


def release(laptop: Checkout, number: int, setting: str = USES[0], code: int = 0) -> None:
    web = f"{{image: 'app:{number}', {setting.replace('RELEASE', f'v.{number}')}}}"
    secrets = "secrets: {key: {environment: KEY}}" if "secrets" in setting else ""
    laptop.write({"compose.yaml": f"services: {{web: {web}}}\n{secrets}"})
    laptop.shoal("up --wait", code)


@pytest.mark.parametrize("setting", USES)
@pytest.mark.parametrize("command", ["rollback", "service rollback -d shop_web"])
def test_rollback_keeps_a_value_that_was_deployed_with_the_code(laptop: Checkout, setting: str, command: str) -> None:
    laptop.write({"reference.env": "URL=pg://postgres:$KEY@db", ".env": "DERIVED=pg://postgres:$KEY@db"})
    laptop.shoal("env set -p shop KEY=postgres")
    release(laptop, 1, setting)
    laptop.shoal("env set KEY=rotated")
    release(laptop, 2, setting)
    expected = json.dumps(laptop.container()).replace("app:2", "app:1").replace("v.2", "v.1")

    laptop.shoal(command)
    assert json.dumps(laptop.container()) == expected
    assert laptop.stored() == {"KEY": "rotated"}


def test_repeated_rollback_keeps_the_applied_value_and_leaves_a_waiting_one(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop KEY=revoked")
    release(laptop, 1)
    release(laptop, 2)
    laptop.shoal("env set KEY=rotated --apply")
    laptop.shoal("env set KEY=waiting")
    for _ in range(2):
        assert "keep their current values: KEY" in laptop.shoal("rollback --to 1")
        assert (laptop.container()["Image"], laptop.environment()) == ("app:1", {"KEY": "rotated"})
    laptop.shoal("env apply")
    assert laptop.environment() == {"KEY": "waiting"}


def test_rollback_keeps_the_values_of_a_file_that_was_imported_later(laptop: Checkout) -> None:
    laptop.write({"app.env": "KEY=revoked"})
    release(laptop, 1, "env_file: app.env")
    release(laptop, 2, "env_file: app.env")
    laptop.shoal("env import app.env")
    laptop.shoal("env set KEY=rotated --apply")
    laptop.shoal("rollback --to 1")
    assert laptop.environment() == {"KEY": "rotated"}


def test_rollback_restores_a_stored_image_tag_and_a_removed_variable(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: 'app:$TAG', environment: [TAG, KEY, OLD]}}"})
    for command in ("env set TAG=1 KEY=a OLD=x", "up --wait", "env set TAG=2 KEY=b", "env unset OLD", "up --wait"):
        laptop.shoal(command)
    assert "other stored values than this revision: TAG" in laptop.shoal("rollback")
    assert (laptop.container()["Image"], laptop.environment()) == ("app:1", {"TAG": "1", "KEY": "b", "OLD": "x"})


def test_rollback_undoes_a_deploy_that_changed_only_a_variable(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop KEY=good")
    release(laptop, 1)
    laptop.shoal("env set KEY=crash")
    release(laptop, 1, code=1)
    laptop.shoal("rollback --to 1")
    assert laptop.environment() == laptop.stored() == {"KEY": "good"}


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.parametrize("way_forward", ["rollback --to 2 shop", "rollback --yes"])
def test_plain_rollback_stops_before_a_rotation_is_undone(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, is_terminal: bool, way_forward: str
) -> None:
    laptop.shoal("env set -p shop KEY=revoked")
    release(laptop, 1)
    release(laptop, 2)
    laptop.shoal("service scale -d shop_web=3")
    laptop.shoal("env set KEY=rotated --apply")
    assert "changed only stored variables" in laptop.shoal("service rollback shop_web", 1)
    monkeypatch.setattr("cli.consent.is_interactive", lambda: is_terminal)
    monkeypatch.setattr("builtins.input", decline)

    output = laptop.shoal("rollback", 1)
    assert "would reset the stored values of KEY" in output
    assert "`shoal rollback --to 2 shop`" in output
    laptop.shoal("rollback --dry-run")
    assert (laptop.revision(), laptop.environment(), laptop.stored()) == (3, {"KEY": "rotated"}, {"KEY": "rotated"})

    laptop.shoal(way_forward)
    assert laptop.environment() == laptop.stored() == {"KEY": "revoked"}
    assert laptop.service()["Spec"]["Mode"]["Replicated"]["Replicas"] == 3


@pytest.mark.parametrize("setting", USES)
def test_rejected_canary_keeps_a_rotated_value(laptop: Checkout, setting: str) -> None:
    canary = f"{setting}, deploy: {{replicas: 2, update_config: {{canary: 1}}}}"
    laptop.write({"reference.env": "URL=pg://postgres:$KEY@db", ".env": "DERIVED=pg://postgres:$KEY@db"})
    laptop.shoal("env set -p shop KEY=revoked")
    release(laptop, 1, canary)
    release(laptop, 2, canary)
    laptop.shoal("env set KEY=rotated")
    release(laptop, 2, canary)
    expected = json.dumps(laptop.container()).replace("app:2", "app:1").replace("v.2", "v.1")

    laptop.shoal("service rollback shop_web")
    assert [json.dumps(each) for each in running_containers(laptop)] == [expected] * 2
    laptop.shoal("service rollback shop_web", 1)


@pytest.mark.parametrize(("scaling", "expected"), [("none", 2), ("direct", 5), ("deploy", 5)])
def test_rejected_canary_keeps_only_a_count_that_was_set_while_it_waited(
    laptop: Checkout, scaling: str, expected: int
) -> None:
    canary = "deploy: {{replicas: {}, update_config: {{canary: 1}}}}"
    release(laptop, 1, canary.format(2))
    release(laptop, 2, canary.format(3))
    if scaling == "direct":
        laptop.shoal("service scale shop_web=5")
    elif scaling == "deploy":
        release(laptop, 2, canary.format(5))

    laptop.shoal("service rollback shop_web")
    assert len(running_containers(laptop)) == expected


def running_containers(laptop: Checkout) -> list[dict]:
    laptop.cluster.wait(30)
    return [
        task["Spec"]["ContainerSpec"] for task in laptop.cluster.get("/tasks") if task["Status"]["State"] == "running"
    ]


@pytest.mark.parametrize(("value", "expected"), [("rotated", "rotated"), ("crash", "first")])
def test_failed_update_keeps_a_value_unless_the_earlier_code_fails_with_it(
    laptop: Checkout, value: str, expected: str
) -> None:
    laptop.shoal("env set -p shop KEY=first")
    release(laptop, 1)
    laptop.write({"compose.yaml": "services: {web: {image: 'app:crash', environment: [KEY]}}"})
    laptop.cluster.run_command(laptop.directory, ["up", "--wait"], Disturbance(0.2, "KILL"))
    laptop.shoal(f"env set KEY={value} --apply", 1)
    assert [(each["Image"], each["Env"]) for each in running_containers(laptop)] == [("app:1", [f"KEY={expected}"])]

    laptop.shoal("env set KEY=first --apply")
    assert (laptop.container()["Image"], laptop.environment()) == ("app:1", {"KEY": "first"})


def release_with_secret(laptop: Checkout, number: int, data: str) -> None:
    web = f"{{image: 'app:{number}', secrets: [key]}}"
    laptop.write({"key.txt": data, "compose.yaml": f"services: {{web: {web}}}\nsecrets: {{key: {{file: key.txt}}}}"})
    laptop.shoal("up --wait")


@pytest.mark.parametrize("command", ["rollback", "service rollback shop_web"])
@pytest.mark.parametrize(("is_tracked", "number", "is_kept"), [(False, 2, True), (False, 1, False), (True, 2, False)])
def test_rollback_of_code_keeps_an_untracked_secret(
    laptop: Checkout, command: str, is_tracked: bool, number: int, is_kept: bool
) -> None:
    run_git(laptop.directory, "init")
    release_with_secret(laptop, 1, "revoked")
    if is_tracked:
        run_git(laptop.directory, "add", "key.txt")
    release_with_secret(laptop, number, "rotated")
    rotated = laptop.container()["Secrets"]

    output = laptop.shoal(command)
    assert laptop.container()["Image"] == "app:1"
    assert (laptop.container()["Secrets"] == rotated) == is_kept
    assert ("earlier values of secrets.key" in output) != is_kept


@pytest.mark.parametrize("command", ["rollback", "rollback --to 1", "service rollback shop_web"])
def test_restored_local_value_is_named_without_a_question(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    for number, value in enumerate(("revoked", "rotated"), 1):
        laptop.write({".env": f"KEY={value}"})
        release(laptop, number)
    monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", decline)
    assert "restores the earlier values of KEY" in laptop.shoal(command)
    assert laptop.container()["Image"] == "app:1"


def test_rollback_keeps_a_local_value_that_was_imported_later(laptop: Checkout) -> None:
    for number, value in enumerate(("revoked", "rotated"), 1):
        laptop.write({".env": f"KEY={value}"})
        release(laptop, number)
    laptop.shoal("env import .env")
    laptop.shoal("rollback")
    assert (laptop.container()["Image"], laptop.environment()) == ("app:1", {"KEY": "rotated"})


@pytest.mark.parametrize("source", [".env", "shell"])
@pytest.mark.parametrize(("working", "expected"), [(["first", "rotated"], "rotated"), (["first"], "first")])
def test_failed_update_returns_to_the_last_local_values_that_worked(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, source: str, working: list[str], expected: str
) -> None:
    """A local value may describe the release or a developer's machine, so it is never combined with the earlier code."""

    def deploy(code: int, **values: str) -> None:
        if source == ".env":
            laptop.write({".env": "\n".join(f"{name}={value}" for name, value in values.items())})
        else:
            for name, value in values.items():
                monkeypatch.setenv(name, value)
        laptop.shoal("up --wait", code)

    web = "{image: 'app:$TAG', environment: [KEY, RELEASE], ports: ['80:80']}"
    laptop.write({"compose.yaml": f"services: {{web: {web}}}"})
    for value in working:
        deploy(0, TAG="1", RELEASE="1", KEY=value)
    deploy(1, TAG="crash", RELEASE="2", KEY="rotated")
    running = [(each["Image"], each["Env"]) for each in running_containers(laptop)]
    assert running == [("app:1", [f"KEY={expected}", "RELEASE=1"])]
