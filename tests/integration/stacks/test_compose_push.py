"""Tests `shoal compose push` against Debian's registry."""

import sys
from pathlib import Path

import pytest

from tests.harness.daemon import daemon
from tests.harness.laptop import DEVELOPMENT_FLAGS, Laptop
from tests.harness.registry import docker_registry

pytestmark = pytest.mark.long

IMAGE = "127.0.0.1:5999/team/app"


@pytest.mark.parametrize("flags", [("--registry", "localhost:5000"), ()], ids=["registry", "no registry"])
def test_push_publishes_the_latest_build_and_keeps_the_tags_of_a_server(flags: tuple[str, ...], tmp_path: Path) -> None:
    with daemon(*flags, start=False) as shoald:
        server = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        server.install()
        web = {"build": {"context": ".", "tags": [f"{IMAGE}:extra"]}, "image": IMAGE}
        server.check_out("shop", {"web": web, "unnamed": {"build": "."}, "db": {"image": "busybox"}})

        def read_version(image: str) -> str:
            return shoald.docker("inspect", "-f", "{{.Config.Labels.version}}", image).strip()

        def read_published_version(image: str) -> str:
            shoald.docker("pull", image)
            return read_version(image)

        server.write("shop/Dockerfile", "FROM busybox\nLABEL version=1\n")
        assert not server.succeeds("shop", "push"), "nothing was built"
        server.run("shop", "build", "web")
        assert not server.succeeds("shop", "push"), "the registry is down"
        server.run("shop", "push", "--ignore-push-failures")
        assert shoald.docker_result("inspect", IMAGE).returncode != 0

        with docker_registry(shoald, 5999):
            server.run("shop", "push")
            events = shoald.docker(
                "events", "--since=1h", "--until=-1s", "--format={{.Action}} {{.Actor.Attributes.name}}"
            )
            assert f"push {IMAGE}:latest" in events
            assert f"tag {IMAGE}:latest" not in events, "a killed client would leave the tag behind"
            assert read_published_version(IMAGE) == "1"

            server.write("shop/Dockerfile", "FROM busybox\nLABEL version=2\n")
            server.run("shop", "build", "--push", "web")
            assert read_version(IMAGE) == "1"
            assert [read_published_version(IMAGE), read_published_version(f"{IMAGE}:extra")] == ["2", "2"]

            server.write("shop/Dockerfile", "FROM busybox\nLABEL version=3\n")
            shoald.shoal("build", "-t", IMAGE, str(tmp_path / "shop")).check_returncode()
            with server.terminal("shop", "push") as push:
                assert f"the node's image {IMAGE} is newer" in push.communicate(timeout=60)[1]
            assert push.returncode == 0
            assert [read_version(IMAGE), read_published_version(IMAGE)] == ["3", "2"]

            server.write("shop/Dockerfile", "FROM busybox\nLABEL version=1\n")
            server.run("shop", "build", "web")
            server.run("shop", "push")
            assert read_published_version(IMAGE) == "1"


def test_push_on_a_development_node_publishes_the_image_that_the_tag_names(tmp_path: Path) -> None:
    with daemon(*DEVELOPMENT_FLAGS, start=False) as shoald:
        laptop = Laptop(shoald, tmp_path, sys.executable, "-m", "shoal", "compose")
        laptop.install()
        laptop.check_out("shop", {"web": {"build": ".", "image": IMAGE}})
        laptop.write("shop/Dockerfile", "FROM busybox\nLABEL version=1\n")
        laptop.run("shop", "build")
        laptop.write("shop/Dockerfile", "FROM busybox\nLABEL version=2\n")
        shoald.shoal("build", "-t", IMAGE, str(tmp_path / "shop")).check_returncode()

        with docker_registry(shoald, 5999):
            laptop.run("shop", "push")
            shoald.docker("pull", IMAGE)
        assert shoald.docker("inspect", "-f", "{{.Config.Labels.version}}", IMAGE).strip() == "2"
