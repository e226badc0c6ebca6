"""Tests that a stack remembers `moved_from`, and never gives a moved volume to another user of its old path."""

from contextlib import AbstractContextManager, nullcontext
from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

MOVE = "./b: {moved_from: ./a}"
REUSED = "a.shoal-2"


def write(checkout: Checkout, settings: str = "", **paths: str) -> None:
    services = "".join(f"  {name}: {{image: app, volumes: ['./{path}:/{name}']}}\n" for name, path in paths.items())
    checkout.write({"compose.yaml": f"services:\n  web: {{image: app}}\n{services}x-shoal: {{paths: {{{settings}}}}}"})


def deploy(checkout: Checkout, settings: str = "", **paths: str) -> list[str]:
    """Return the stored path of each service's volume."""
    write(checkout, settings, **paths)
    checkout.shoal("up --wait --remove-orphans")
    return [checkout.container(name)["Mounts"][0]["Source"].removeprefix("shop_path.") for name in paths]


def older_client() -> AbstractContextManager:
    return patch("manager.stacks.paths.project_paths.find_path_histories", return_value={})


@pytest.fixture
def moved(laptop: Checkout) -> Checkout:
    deploy(laptop, db="a")
    assert deploy(laptop, MOVE, db="b") == ["a"]
    return laptop


@pytest.mark.parametrize("client", [nullcontext, older_client])
def test_move_outlasts_its_service_its_setting_and_the_stack(laptop: Checkout, client) -> None:
    with client():
        deploy(laptop, db="a")
        deploy(laptop, MOVE, db="b")
        write(laptop, MOVE)
        assert "./b is unused" in laptop.shoal("up --wait --remove-orphans")
        assert "keeping the data of ./b" in laptop.shoal("down --volumes")
    assert deploy(laptop, db="b") == ["a"]


def test_move_under_an_older_manager_is_recovered_from_the_revisions(laptop: Checkout) -> None:
    with patch("manager.stacks.paths.path_histories._record_history"):
        deploy(laptop, db="a")
        deploy(laptop, MOVE, db="b")
        deploy(laptop)
    laptop.shoal("down")
    assert deploy(laptop, db="b") == ["a"]


@pytest.mark.parametrize("settings", ["", MOVE])
def test_reused_path_gets_and_keeps_its_own_volume(moved: Checkout, settings: str) -> None:
    write(moved, settings, cache="a")
    assert "./a gets a new volume" in moved.shoal("up --wait --remove-orphans")
    assert deploy(moved, settings, cache="a") == [REUSED]
    assert deploy(moved, settings, db="b", cache="a") == ["a", REUSED]
    assert deploy(moved, "./c: {moved_from: ./a}", db="c", cache="a") == ["a", REUSED]
    assert deploy(moved, "./d: {moved_from: ./a}", db="c", cache="d") == ["a", REUSED]


def test_new_service_can_reuse_the_path_in_the_deploy_that_moves_it(laptop: Checkout) -> None:
    deploy(laptop, db="a", backup="a")
    write(laptop, MOVE, db="b", backup="a")
    assert "a service still mounts ./a" in laptop.shoal("plan", 15)
    for _ in range(2):
        assert deploy(laptop, MOVE, db="b", backup="b", cache="a") == ["a", "a", REUSED]


def test_reverted_commits_find_their_data(moved: Checkout) -> None:
    for _ in range(2):
        assert deploy(moved, db="b", cache="a") == ["a", REUSED]
        assert deploy(moved, db="a") == ["a"]


def test_move_outlasts_a_rollback(moved: Checkout) -> None:
    moved.shoal("rollback --to 1")
    assert deploy(moved, db="b", cache="a") == ["a", REUSED]


@pytest.mark.parametrize(
    "settings", ["./c: {moved_from: ./b}", f"{MOVE}, ./x: {{moved_from: ./b}}, ./c: {{moved_from: ./x}}"]
)
def test_chain_of_moves_keeps_the_volume(moved: Checkout, settings: str) -> None:
    write(moved, db="c")
    assert "./c: {moved_from: ./b}" in moved.shoal("plan", 15)
    assert deploy(moved, settings, db="c") == ["a"]
    assert deploy(moved, "./a: {moved_from: ./c}", database="a") == ["a"]
    assert deploy(moved, database="a", cache="b") == ["a", "b"]


def test_replaces_prevents_the_return_of_a_volume(moved: Checkout) -> None:
    assert deploy(moved, "./a: {replaces: ./b}", db="a") == [REUSED]
    assert deploy(moved, db="a") == [REUSED]


def test_file_that_reuses_a_moved_path_deploys_repeatedly_to_a_new_cluster(laptop: Checkout) -> None:
    for _ in range(2):
        assert deploy(laptop, MOVE, db="b", cache="a") == ["b", "a"]


def test_older_client_cannot_mount_the_wrong_volume(moved: Checkout) -> None:
    with older_client():
        deploy(moved)
        write(moved, db="b")
        assert MOVE in moved.shoal("up --wait", 1)
        write(moved, cache="a")
        assert "now belongs to ./b" in moved.shoal("up --wait", 1)
        assert deploy(moved, db="a") == ["a"]
        assert deploy(moved, MOVE, db="b") == ["a"]


def test_older_client_can_use_both_paths_after_it_reverts_a_move(moved: Checkout) -> None:
    with older_client():
        assert deploy(moved, db="a") == ["a"]
        assert deploy(moved, renamed="a") == ["a"]
        assert deploy(moved, renamed="a", cache="b") == ["a", "b"]
    assert deploy(moved, renamed="a", cache="b") == ["a", "b"]
