"""Tests which builds a stack uses if its file names an image that other stacks build too."""

import pytest

from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

STAGING_BUILDS = ("up -p staging --build --wait", "compose -p staging build")
each_staging_build = pytest.mark.parametrize("command", STAGING_BUILDS)


def check_out(checkout: Checkout, release: int, tag: str = "latest") -> None:
    compose = f"services: {{web: {{image: 'example.test/backend:{tag}', build: ., restart: always}}}}"
    checkout.write({"compose.yaml": compose, "Dockerfile": f"FROM scratch\nLABEL image={release}\n"})


def deployed(checkout: Checkout, service: str = "shop_web") -> int:
    spec = checkout.cluster.get(f"/services/{service}")["Spec"]
    return int(spec["TaskTemplate"]["ContainerSpec"]["Image"][-1])


def stage(checkout: Checkout, release: int, command: str = STAGING_BUILDS[0], tag: str = "latest") -> None:
    check_out(checkout, release, tag)
    checkout.shoal(command)


@pytest.fixture(autouse=True)
def first_release(laptop: Checkout) -> None:
    check_out(laptop, 1)
    laptop.shoal("up --build --wait")


@each_staging_build
@pytest.mark.parametrize("release", [1, 3])
def test_build_of_other_files_is_skipped(laptop: Checkout, command: str, release: int) -> None:
    stage(laptop, 2, command)
    laptop.shoal("down -p staging --yes")
    check_out(laptop, release)
    image = laptop.container()["Image"]

    output = laptop.shoal("compose run --yes --detach web")
    assert ("lacks this checkout's changes" in output) == (release == 3)
    assert f"using the deployed {image}" in output
    assert deployed(laptop, output.split()[-1]) == 1
    assert f"using {image}, because another stack" in laptop.shoal("up --wait --no-build")
    assert laptop.revision() == 1


@each_staging_build
@pytest.mark.parametrize("is_newest", [True, False])
def test_build_of_the_same_files_is_promoted(laptop: Checkout, clone: Checkout, command: str, is_newest: bool) -> None:
    stage(clone, 2, command)
    if not is_newest:
        stage(clone, 3, command)
    check_out(laptop, 2)
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop) == 2


def test_run_does_not_migrate_to_what_staging_has_deployed(laptop: Checkout) -> None:
    stage(laptop, 2)
    assert "lacks this checkout's changes" in laptop.shoal("compose run --detach web", 1)
    assert deployed(laptop, laptop.shoal("compose run --yes --detach web").split()[-1]) == 1


@each_staging_build
def test_named_tag_is_promoted_until_it_is_deployed(laptop: Checkout, command: str) -> None:
    stage(laptop, 2, command, "v2")
    check_out(laptop, 3, "v2")
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop) == 2

    stage(laptop, 4, command, "v2")
    check_out(laptop, 3, "v2")
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop) == 2


def test_own_build_is_found_after_down(laptop: Checkout) -> None:
    stage(laptop, 2)
    check_out(laptop, 1)
    laptop.shoal("down --yes")
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop) == 1


def test_first_deploy_names_the_only_build(laptop: Checkout) -> None:
    check_out(laptop, 2)
    assert "WARNING: web gets an image that another stack" in laptop.shoal("up -p preview --wait --no-build")
    assert deployed(laptop, "preview_web") == 1


@each_staging_build
def test_git_metadata_does_not_prevent_a_promotion(laptop: Checkout, clone: Checkout, command: str) -> None:
    for checkout in (laptop, clone):
        check_out(checkout, 2)
        checkout.write({"Dockerfile": "FROM scratch\nCOPY . /app\nLABEL image=2\n"})
        GitRepository(checkout.directory).commit({})
    GitRepository(clone.directory).git("tag", "tested")

    clone.shoal(command)
    laptop.shoal("up --wait --no-build")
    assert deployed(laptop) == 2
