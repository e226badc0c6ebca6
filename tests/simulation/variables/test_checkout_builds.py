"""Tests whose builds and definitions the commands use when several checkouts share a remote cluster."""

import pytest

from cli.commands.compose import push
from cli.stack.deployed.node import DeployTargetNode
from common.one_off import ONE_OFF_LABEL
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

COMPOSE = """
services:
  db: {image: 'db:1', restart: always}
  migrate: {build: ., depends_on: [db]}
  web: {build: ., restart: always, depends_on: {migrate: {condition: service_completed_successfully}}}
"""


def check_out(checkout: Checkout, release: int) -> None:
    checkout.write({"compose.yaml": COMPOSE, "Dockerfile": f"FROM scratch\nLABEL image={release}\n"})


def build(checkout: Checkout, release: int, flags: str = "") -> None:
    check_out(checkout, release)
    checkout.shoal(f"compose build {flags}")


def deployed(checkout: Checkout, name: str) -> int:
    return int(checkout.container(name)["Image"][-1])


def run(checkout: Checkout) -> tuple[int, int]:
    """Run a command, and return its release and that of the migration."""
    checkout.shoal("compose run --detach --yes web")  # the checkout may have edits that the image lacks
    [job] = [each for each in checkout.cluster.get("/services") if ONE_OFF_LABEL in each["Spec"]["Labels"]]
    return int(job["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"][-1]), deployed(checkout, "migrate")


@pytest.fixture(autouse=True)
def first_release(laptop: Checkout) -> None:
    check_out(laptop, 1)
    laptop.shoal("up --wait")


def test_run_ignores_foreign_builds_and_edited_dependencies(laptop: Checkout, clone: Checkout) -> None:
    build(clone, 2)
    laptop.shoal("compose stop db")
    check_out(laptop, 3)
    laptop.write({"compose.yaml": COMPOSE.replace("db:1", "db:2")})

    assert run(laptop) == (1, 1)
    assert laptop.revision() == 1
    assert not laptop.service("db").get("Stopped")


def test_run_uses_own_build_after_an_edit_and_a_foreign_build(laptop: Checkout, clone: Checkout) -> None:
    build(laptop, 2)
    build(clone, 3)
    check_out(laptop, 4)
    assert run(laptop) == (2, 2)
    assert deployed(laptop, "web") == 1


def test_pipeline_can_build_and_release_in_different_checkouts(laptop: Checkout, clone: Checkout) -> None:
    build(clone, 2, "--build-arg COMMIT=abc")
    check_out(laptop, 2)
    assert run(laptop) == (2, 2)
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop, "web") == 2


def test_later_release_supersedes_own_build(laptop: Checkout, clone: Checkout) -> None:
    build(laptop, 2)
    check_out(clone, 3)
    clone.shoal("up --wait")
    check_out(laptop, 3)
    assert run(laptop) == (3, 3)


def test_run_after_a_rollback_changes_nothing(laptop: Checkout) -> None:
    build(laptop, 2)
    laptop.shoal("up --wait")
    laptop.shoal("rollback")
    assert run(laptop) == (1, 1)
    assert laptop.revision() == 3


def test_missing_dependencies_are_built_from_this_checkout(laptop: Checkout, clone: Checkout) -> None:
    laptop.shoal("down --yes")
    build(clone, 2)
    assert run(laptop) == (1, 1)


def test_deploys_ignore_a_foreign_build(laptop: Checkout, clone: Checkout) -> None:
    build(clone, 2)
    for command in ("compose create", "compose create --no-build", "up --wait --no-build", "up --wait"):
        laptop.shoal(command)
        assert laptop.revision() == 1, command


def test_no_build_names_a_foreign_build_if_nothing_matches(laptop: Checkout, clone: Checkout) -> None:
    build(clone, 2)
    check_out(laptop, 3)
    assert "another checkout" in laptop.shoal("up --wait --no-build")
    assert deployed(laptop, "web") == 2


def test_local_node_behaves_like_compose(laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeployTargetNode, "sees_project_files", lambda *_: True)
    build(clone, 2)
    laptop.write({"compose.yaml": COMPOSE.replace("db:1", "db:2")})
    assert run(laptop) == (2, 2)
    assert deployed(laptop, "db") == 2


def commit(checkout: Checkout, release: int) -> None:
    check_out(checkout, release)
    GitRepository(checkout.directory).commit({})


def test_run_skips_the_build_of_another_commit(laptop: Checkout) -> None:
    commit(laptop, 2)
    laptop.shoal("compose build")
    commit(laptop, 1)
    assert f"using the deployed {laptop.container()['Image']}" in laptop.shoal("compose run --detach web")
    assert deployed(laptop, "migrate") == 1

    laptop.shoal("up --wait --no-build")
    assert deployed(laptop, "web") == 2


def test_run_uses_a_build_that_was_committed_afterward(laptop: Checkout) -> None:
    commit(laptop, 1)
    build(laptop, 2)
    commit(laptop, 2)
    assert "web: using the unreleased build" in laptop.shoal("compose run --detach web")
    assert deployed(laptop, "migrate") == 2


def test_push_publishes_only_a_build_of_this_checkout(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    pushed = []
    monkeypatch.setattr(push, "_push_as", lambda node, image, name, quiet: pushed.append((int(image[1][-1]), name)))
    for checkout, release in ((laptop, 2), (clone, 3)):
        check_out(checkout, release)
        checkout.write({"compose.yaml": COMPOSE.replace("web: {", "web: {image: team/web, ")})

    clone.shoal("compose build")
    assert "no build of this checkout" in laptop.shoal("compose push", code=1)
    laptop.shoal("up --wait --build")
    clone.shoal("compose build")
    laptop.shoal("compose push")
    clone.shoal("compose push")
    assert pushed == [(2, "team/web"), (3, "team/web")]


@pytest.mark.parametrize(
    ("settings", "instruction"),
    [(".", "COPY . /app"), ("{context: ., args: [SHOAL_COMMIT]}", "ARG SHOAL_COMMIT")],
)
def test_commit_alone_does_not_change_the_files_of_a_build(laptop: Checkout, settings: str, instruction: str) -> None:
    commit(laptop, 1)
    compose = COMPOSE.replace("build: .", f"build: {settings}")
    laptop.write({"compose.yaml": compose, "Dockerfile": f"FROM scratch\n{instruction}\nLABEL image=2\n"})
    laptop.shoal("compose build")
    GitRepository(laptop.directory).commit({})
    assert run(laptop) == (2, 2)


STALE = "The image of web lacks this checkout's changes"


def test_run_stops_until_the_image_has_the_code_of_the_checkout(laptop: Checkout, clone: Checkout) -> None:
    check_out(clone, 1)
    assert STALE not in clone.shoal("compose run --detach web")

    check_out(laptop, 2)
    assert STALE in laptop.shoal("compose run --detach web", 1)
    assert STALE not in laptop.shoal("compose run --detach --build web")
    assert STALE not in laptop.shoal("compose run --detach web")
    check_out(laptop, 3)
    assert STALE in laptop.shoal("compose run --detach --no-deps web", 1)


def test_run_only_notes_the_image_that_replaces_a_rolled_back_one(laptop: Checkout) -> None:
    check_out(laptop, 2)
    laptop.shoal("up --wait")
    laptop.shoal("rollback")
    assert "this checkout differs from the image" in laptop.shoal("compose run --detach --no-deps web")

    laptop.shoal("up --wait")
    check_out(laptop, 3)
    assert STALE in laptop.shoal("compose run --detach --no-deps web", 1)


def test_run_stops_for_an_image_that_another_service_builds(laptop: Checkout) -> None:
    services = "services: {api: {build: ., image: api}, web: {image: api}}"
    laptop.write({"compose.yaml": services})
    laptop.shoal("up --wait --build --remove-orphans")
    assert STALE not in laptop.shoal("compose run --detach web")
    laptop.write({"Dockerfile": "FROM scratch\nLABEL image=2\n"})
    assert STALE in laptop.shoal("compose run --detach web", 1)


def test_run_stops_for_a_published_image_after_a_change_to_its_code(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {build: ., image: 'app:1'}}"})
    laptop.shoal("up --wait --remove-orphans")
    assert STALE not in laptop.shoal("compose run --detach web")
    laptop.write({"Dockerfile": "FROM scratch\nLABEL image=2\n"})
    assert STALE in laptop.shoal("compose run --detach web", 1)
    output = laptop.shoal("compose run --detach --yes web")
    assert STALE in output
    assert laptop.container(output.split()[-1].removeprefix("shop_"))["Image"] == laptop.container()["Image"]
