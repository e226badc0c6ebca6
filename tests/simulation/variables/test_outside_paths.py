"""Tests that files from outside the repository are not uploaded unnoticed."""

import shutil
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from common.model import Stack
from manager.store.base import PutObject
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout, decline

pytestmark = pytest.mark.long

UPLOAD = "would upload paths from outside"
ADVICE = "shoal stack strict on shop"


def mount(checkout: Checkout, volume: str, rest: str = "") -> None:
    checkout.write({"compose.yaml": f"services: {{web: {{image: app, volumes: ['{volume}']}}}}\n{rest}"})


def fill(directory: Path, content: str = "1") -> None:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "release").write_text(content)  # the simulated daemon reads this file of each upload


@pytest.fixture(autouse=True)
def keys(laptop: Checkout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return tmp_path / "home/.aws"


@pytest.fixture
def strict(laptop: Checkout) -> Checkout:
    laptop.shoal("stack strict on shop")
    return laptop


@pytest.mark.parametrize("volume", ["~/.aws:/keys:ro", "~/.aws:/keys", "../home/.aws:/keys:ro", "./link:/keys:ro"])
def test_strict_stack_stops_only_before_the_first_upload(strict: Checkout, keys: Path, volume: str) -> None:
    fill(keys)
    (strict.directory / "link").symlink_to(keys)
    mount(strict, volume)
    output = strict.shoal("up --wait", 1)
    assert (UPLOAD in output, str(keys) in output, ADVICE in output, "Sending" in output) == (True, True, False, False)

    strict.shoal("up --wait --yes")
    fill(keys, "2")
    assert UPLOAD not in strict.shoal("up --wait")


def test_volume_remembers_the_upload_after_down(strict: Checkout, keys: Path) -> None:
    fill(keys)
    mount(strict, "~/.aws:/keys")
    strict.shoal("up --wait --yes")
    strict.shoal("down")
    fill(keys, "2")
    assert UPLOAD not in strict.shoal("up --wait")


def test_volume_that_was_deployed_without_files_stops_once_it_gets_some(strict: Checkout, keys: Path) -> None:
    mount(strict, "~/.aws:/keys")
    assert UPLOAD not in strict.shoal("up --wait")
    fill(keys)
    assert UPLOAD in strict.shoal("up --wait", 1)


def test_paths_that_are_not_sent_are_ignored(strict: Checkout, keys: Path) -> None:
    fill(keys)
    mount(strict, f"{keys}:/keys:ro")
    assert UPLOAD not in strict.shoal("up --wait")
    mount(strict, "~/.aws:/other", "x-shoal: {paths: {~/.aws: {content: data}}}")
    assert UPLOAD not in strict.shoal("up --wait")


def test_repository_is_the_boundary_unless_it_is_the_home_directory(strict: Checkout, tmp_path: Path) -> None:
    fill(tmp_path / "shared")
    mount(strict, "../shared:/shared:ro")
    assert UPLOAD in strict.shoal("plan", 2)
    GitRepository(tmp_path).commit({})
    assert UPLOAD not in strict.shoal("plan", 2)
    with patch.dict("os.environ", HOME=str(tmp_path)):
        assert UPLOAD in strict.shoal("plan", 2)


def test_one_off_command_names_the_way_to_accept_the_path(strict: Checkout, keys: Path) -> None:
    fill(keys)
    tool = "tool: {image: tool, profiles: [tools], volumes: ['~/.aws:/keys:ro']}"
    strict.write({"compose.yaml": f"services: {{web: {{image: app}}, {tool}}}"})
    strict.shoal("up --wait")
    assert "`shoal compose create --yes tool`" in strict.shoal("compose run -d tool", 1)

    strict.shoal("compose create --yes tool")
    strict.shoal("up --wait")
    assert UPLOAD not in strict.shoal("compose run -d tool")


@pytest.mark.parametrize("command", ["up --wait", "compose run -d web"])
def test_only_the_flag_passes_although_the_stack_is_not_strict(laptop: Checkout, keys: Path, command: str) -> None:
    fill(keys)
    mount(laptop, "~/.aws:/keys:ro")
    laptop.shoal("stack strict off shop")
    with patch("cli.consent.is_interactive", return_value=True), patch("builtins.input", decline):
        assert "Sending" not in laptop.shoal(command, 1)
    assert UPLOAD in laptop.shoal(command, 1)

    flagged = command.replace(" -", " --yes -", 1)
    assert "Sending" in laptop.shoal(flagged)


@pytest.mark.parametrize("removal", ["down", "down -v", "down web"])
def test_accepted_path_holds_after_down_and_in_another_home(
    strict: Checkout, keys: Path, tmp_path: Path, removal: str
) -> None:
    fill(keys)
    mount(strict, "~/.aws:/keys:ro")
    strict.shoal("up --wait --yes")
    strict.shoal(removal)
    strict.cluster.wait(20)

    clone = Checkout(strict.cluster, tmp_path / "clone")
    mount(clone, "~/.aws:/keys:ro")
    fill(tmp_path / "other/.aws", "2")
    with patch.dict("os.environ", HOME=str(tmp_path / "other")):
        assert UPLOAD not in clone.shoal("up --wait")


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("volume", ["./conf:/conf:ro", "./conf:/conf"])
def test_deployed_directory_that_becomes_a_link_stops(
    strict: Checkout, keys: Path, volume: str, is_removed: bool
) -> None:
    fill(keys, "2")
    fill(strict.directory / "conf")
    mount(strict, volume)
    strict.shoal("up --wait")
    if is_removed:
        strict.shoal("down")

    shutil.rmtree(strict.directory / "conf")
    (strict.directory / "conf").symlink_to(keys)
    assert UPLOAD in strict.shoal("up --wait", 1)


def test_path_that_an_earlier_release_uploaded_is_accepted(strict: Checkout, keys: Path) -> None:
    fill(keys)
    mount(strict, "~/.aws:/keys:ro")
    strict.shoal("up --wait --yes")
    (stack,) = strict.cluster.world.view.all(Stack)
    strict.cluster.world.commit(PutObject(replace(stack, checked_paths={})))

    fill(keys, "2")
    assert UPLOAD not in strict.shoal("up --wait")
    strict.shoal("down")
    assert UPLOAD not in strict.shoal("up --wait")
