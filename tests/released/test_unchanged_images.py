"""Tests which images of 0.6.0 survive a build after the upgrade, depending on what that release left in the cache."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.comparison.targets import select_source
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.release import install_release
from tests.released.freeze import COMMITS

pytestmark = [pytest.mark.long, pytest.mark.slow]

_COMPOSE = """
name: shop
services:
  imported: {build: {context: imported, network: none}}
  tagged: {build: {context: tagged, network: none, tags: [extra]}}
  edited: {build: {context: edited, network: none}}
  rebuilt: {build: {context: rebuilt, network: none}}
"""
_HIDING_MOUNT = "--mount=type=tmpfs,target=/tmp"


@dataclass
class Project:
    node: Daemon
    directory: Path

    def build(self, service: str, *flags: str, mount: str = "") -> str:
        """Return the ID of the service's image."""
        context = self.directory / service
        context.mkdir(exist_ok=True)
        (context / "Dockerfile").write_text(f"FROM busybox\nWORKDIR /{service}\nRUN {mount} touch a /tmp/b\n")
        result = self.node.shoal("compose", "-f", str(self.directory / "compose.yaml"), "build", *flags, service)
        assert result.returncode == 0, result.stderr
        return self.find_image(service)

    def find_image(self, service: str) -> str:
        return str(self.node.call_api(f"/images/localhost:5000/shop-{service}/json")["Id"])


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    directory = tmp_path_factory.mktemp("shop")
    (directory / "compose.yaml").write_text(_COMPOSE)
    source = install_release(COMMITS["0.6.0"]) / "source"

    with daemon("--registry", "localhost:5000", start=False) as node:
        node.start(through=["env", f"--chdir={source}", *select_source(source)])
        node.docker("load", "-i", str(busybox_archive()))
        project = Project(node, directory)

        project.build("imported")
        node.call_api("/build/prune", "POST", all="1")
        for service in ("imported", "tagged", "rebuilt"):
            project.build(service)
        for mount in (_HIDING_MOUNT, "", _HIDING_MOUNT):  # 0.6.0 ignores the edit, so the user reverts it
            project.build("edited", mount=mount)

        node.stop()
        node.start()
        yield project


@pytest.mark.parametrize("service", ["imported", "tagged"])
def test_unchanged_service_keeps_its_image(project: Project, service: str) -> None:
    released = project.find_image(service)
    assert project.build(service) == released


def test_edit_that_the_release_ignored_takes_effect(project: Project) -> None:
    image = project.build("edited")
    project.node.docker("run", "--rm", "--network", "none", image, "test", "-f", "/tmp/b")


def test_outdated_tag_does_not_undo_a_rebuild_on_another_manager(project: Project) -> None:
    released = project.find_image("rebuilt")
    rebuilt = project.build("rebuilt", "--no-cache")
    project.node.docker("tag", released, "localhost:5000/shop-rebuilt")
    assert project.build("rebuilt") == rebuilt
