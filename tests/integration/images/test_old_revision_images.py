"""Tests that a single node drops the unpacked images of old revisions, and can still roll back to them."""

from pathlib import Path

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

COMPOSE_FILE = """
name: shop
services:
  web:
    build: .
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
"""
DOCKERFILE = """
FROM busybox
LABEL of=shop
VOLUME /data
COPY version /
CMD echo started version $(cat /version) | tee -a /data/starts; exec sleep 100000
"""


def deploy_versions(node: Daemon, directory: Path, count: int) -> list[str]:
    """Deploy version N as revision N, and return the IDs of their images."""
    node.docker("load", "-i", str(busybox_archive()))
    (directory / "compose.yaml").write_text(COMPOSE_FILE)
    (directory / "Dockerfile").write_text(DOCKERFILE)

    ids = []
    for version in range(1, count + 1):
        (directory / "version").write_text(str(version))
        result = node.shoal("up", "-f", str(directory / "compose.yaml"), "--wait")
        assert result.returncode == 0, result.stderr
        ids.append(node.call_api("/containers/json")[0]["ImageID"])
    return ids


def list_images(node: Daemon) -> set[str]:
    return {image["Id"] for image in node.call_api("/images/json", filters={"label": ["of=shop"]})}


def roll_back(node: Daemon, revision: int) -> None:
    def read_versions() -> list[str]:
        return [node.docker("exec", id, "cat", "/version", check=False) for id in node.docker("ps", "-q").split()]

    result = node.shoal("stack", "rollback", "--to", str(revision), "shop")
    assert result.returncode == 0, result.stderr
    until(lambda: read_versions() == [str(revision)], f"version {revision} runs")


def test_rollback_works_after_a_prune_or_pressure_dropped_its_image(tmp_path: Path) -> None:
    with daemon("--registry", "localhost:5000") as node:
        first, second, third = deploy_versions(node, tmp_path, 3)
        pruned = node.shoal("image", "prune", "-af")
        assert "Kept 1 image that a stopped container uses" in pruned.stderr
        node.docker("system", "prune", "-f")
        assert list_images(node) == {first, second, third}

        node.docker("image", "prune", "-af")
        assert list_images(node) == {second, third}
        pruned = node.shoal("system", "prune", "-af")
        assert list_images(node) == {second, third}
        assert f"Kept 1 image that a rollback to the previous revision needs: {second[7:19]}\n" in pruned.stderr
        assert "Kept" not in pruned.stdout
        for name in (second, second[7:], second[7:19]):
            assert node.shoal("who-uses", name).stdout.split()[-2:] == ["shop_web", "rollback"]
        assert node.shoal("who-uses", "-q", third).stdout == "shop_web\n"

        assert node.shoal("registry", "gc", "--untagged", "-f").returncode == 0
        roll_back(node, 1)
        assert list_images(node) == {first, second, third}

        node.stop()
        node.flags += ("--min-free-disk", "1000t")
        node.start()
        until(lambda: list_images(node) == {first, third}, "disk pressure drops the image of revision 2")
        roll_back(node, 2)


def test_pressure_drops_images_that_only_ended_tasks_use(tmp_path: Path) -> None:
    with daemon("--registry", "localhost:5000") as node:
        first, second, third, fourth = deploy_versions(node, tmp_path, 4)
        volumes = node.docker("volume", "ls", "-q").split()
        assert volumes
        node.docker("create", second)

        node.stop()
        node.flags += ("--min-free-disk", "1000t")
        node.start()
        until(lambda: first not in list_images(node), "disk pressure drops the image of revision 1")
        until(lambda: len(node.docker("ps", "-aq").split()) == 2, "the ended tasks' containers are removed", timeout=60)

        assert list_images(node) == {second, third, fourth}
        used = [container["ImageID"] for container in node.call_api("/containers/json", all=True)]
        assert sorted(used) == sorted([second, fourth])
        assert set(volumes) <= set(node.docker("volume", "ls", "-q").split())
        assert "started version 1" in node.shoal("logs", "-p", "shop", "--grep", "started").stdout
        roll_back(node, 1)


def test_development_node_keeps_the_images_of_old_revisions(tmp_path: Path) -> None:
    with daemon("--dev", "--registry", "localhost:5000") as node:
        ids = deploy_versions(node, tmp_path, 3)
        pruned = node.shoal("system", "prune", "-af")
        assert list_images(node) == {*ids}
        assert "Kept 1 image that a rollback to an older revision needs" in pruned.stderr
