"""Tests `shoal env`, and deploys with stored variables."""

import io
import os
from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long


def test_stored_variables_outrank_only_the_dotenv_file(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, environment: [A, B, C]}}"})
    laptop.write({".env": "A=file-$B\nB=file\nC=file", "other.env": "B=flag\nA=$B"})
    laptop.shoal("env set B=stored C=stored")
    with patch.dict(os.environ, C="shell"):
        plan = laptop.shoal("plan", 2)
        laptop.shoal("up -d --yes")
    assert "Variables from .env: A\nVariables from cluster: B\nVariables from shell: C" in plan
    assert laptop.environment() == {"A": "file-stored", "B": "stored", "C": "shell"}

    laptop.shoal("up -d --yes --env-file other.env")
    assert laptop.environment() == {"A": "flag", "B": "flag", "C": "stored"}


def test_clone_deploys_the_same_files_profiles_and_values(laptop: Checkout, clone: Checkout) -> None:
    tracked = {
        "compose.yaml": "services: {web: {image: 'app:${TAG:?}', env_file: .env}, jobs: {image: app, profiles: [p]}}",
        "compose.override.yaml": "services: {web: {user: developer}}",
        "production.yaml": "services: {web: {user: www}}",
    }
    laptop.write(tracked | {".env": "TAG=1\nCOMPOSE_FILE=compose.yaml:production.yaml\nCOMPOSE_PROFILES=p"})
    laptop.shoal("env import .env")
    laptop.shoal("env set TAG=2")
    laptop.shoal("up -d")
    clone.write(tracked)
    Checkout(clone.cluster, clone.directory / "src").shoal("up -d")
    assert (clone.revision(), clone.container()["User"], clone.environment()["TAG"]) == (1, "www", "2")
    assert clone.service("jobs")
    assert "app:2" in clone.shoal("compose config --stored")

    assert "last deployed" not in clone.shoal("down -v")
    assert clone.stored()["TAG"] == "2"
    (clone.directory / "production.yaml").unlink()
    assert "stored COMPOSE_FILE lists production.yaml" in clone.shoal("up -d", 14)
    clone.shoal("down")


def test_env_file_that_contradicts_a_stored_value_is_reported(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: app.env}}", "app.env": "A=1\nB=1"})
    laptop.shoal("env set A=2 B=1")
    assert "app.env has other values than the cluster for A:" in laptop.shoal("plan", 2)
    assert "replaces the stored values of A\n" in laptop.shoal("env import --as .env app.env")


def test_values_are_masked_until_revealed(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, command: serve $KEY, labels: [key=$KEY]}}"})
    output = laptop.shoal("env set KEY=hunter2") + laptop.shoal("up -d --json") + laptop.shoal("env set KEY=hunter3")
    output += laptop.shoal("plan", 2) + laptop.shoal("env ls") + laptop.shoal("env ls --format json")
    assert "hunter" not in output
    assert "hunter3" in laptop.shoal("env ls --show-values")


def test_standard_input_provides_a_value_or_a_compose_file(laptop: Checkout) -> None:
    def pipe(text: str, command: str, code: int = 0) -> None:
        with patch("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode()))):
            laptop.shoal(command, code)

    pipe("two\n$lines\n", "env set -p shop KEY")
    pipe("", "env set -p shop KEY", 1)
    pipe("name: shop\nservices: {web: {image: app, environment: [A=$KEY]}}", "up -d -f -")
    assert laptop.environment() == {"A": "two\n$lines\n"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_import_reads_files_as_editors_save_them(laptop: Checkout, encoding: str) -> None:
    text = "export A = café # note\n\nB='pa$$ #1'\nC=\"x\n$A\"\nCOMPOSE_PROJECT_NAME=shop\nD="
    (laptop.directory / "a.env").write_text(text, encoding, newline="\r\n")
    assert "Skipping COMPOSE_PROJECT_NAME" in laptop.shoal("env import -p shop a.env")
    assert laptop.stored() == {"A": "café", "B": "pa$$ #1", "C": "x\ncafé", "D": ""}


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"1ST=hunter2", "invalid variable name '1ST'"),
        (b"KEY=pa$hunter2", "line 2: the value refers to a variable that is not set"),
        (b"KEY='hunter2", "line 2: unbalanced quotes"),
        (b"$env:KEY=hunter2", "line 2: the variable's name contains '$'"),
        (b"hunter2", "line 2: expected NAME=VALUE"),
        (b"KEY=hunter\xe9", "line 2 is not valid UTF-8"),
        (b"COMPOSE_FILE=../other.yaml", "inside the project"),
        pytest.param(b"KEY=" + b"hunter2" * 10_000, "exceeds 64 KiB", id="large"),
        pytest.param(b"".join(b"K%d=\n" % number for number in range(500)), "at most 500", id="many"),
    ],
)
def test_invalid_import_changes_nothing(laptop: Checkout, line: bytes, message: str) -> None:
    (laptop.directory / "a.env").write_bytes(b"GOOD=1\n" + line)
    output = laptop.shoal("env import -p shop a.env", 1)
    assert message in output
    assert "hunter" not in output
    assert laptop.stored() == {}


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("import -p shop absent.env", "cannot read absent.env"),
        ("import -p shop .", "cannot read ."),
        ("set -p shop KEY=two words", "argument 2 has no ="),
        ("set -p shop KEY=\udcff", "is not text"),
        ("set -p shop COMPOSE_PROJECT_NAME=x", "cannot be stored"),
        ("set -p Shop KEY=2", "differ by more than case"),
        ("unset -p shop KEY KEYS", "no stored variable 'KEYS'"),
    ],
)
def test_invalid_command_changes_nothing(laptop: Checkout, command: str, message: str) -> None:
    laptop.shoal("env set -p shop KEY=1")
    assert message in laptop.shoal(f"env {command}", 1)
    assert laptop.stored() == {"KEY": "1"}


def test_import_says_how_clones_find_the_stack_without_the_project_name(laptop: Checkout) -> None:
    laptop.write({"a.env": "COMPOSE_PROJECT_NAME=shop\nA=1"})
    assert "set `name:` in the compose file" in laptop.shoal("env import -p shop a.env")
