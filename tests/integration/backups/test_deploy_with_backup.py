"""Tests that a deploy finds the backup of a volume that it would create empty, with a real daemon and restic."""

from pathlib import Path

from tests.harness.cluster import daemon_cluster
from tests.harness.wait import until

COMPOSE_FILE = """
name: shop
services:
  db: {image: busybox, command: sleep 999, stop_signal: SIGKILL, volumes: ["data:/data"]}
volumes:
  data: {x-shoal: {backup: {to: disk}}}
"""


def test_deploy_stops_until_the_volume_is_restored_and_an_unreadable_target_stops_nothing(tmp_path: Path) -> None:
    file, repository = tmp_path / "compose.yaml", tmp_path / "repository"
    file.write_text(COMPOSE_FILE)
    with daemon_cluster(1, 0) as cluster:
        cluster.load()
        (node,) = cluster.daemons

        def run(*arguments: str, code: int = 0) -> str:
            result = node.shoal(*arguments)
            assert result.returncode == code, result.stderr
            return " ".join(f"{result.stdout} {result.stderr}".split())

        up = "up", "--wait", "-f", str(file)
        assert "backup target disk does not exist" in run(*up, code=1)
        run("volume", "target", "add", "disk", str(repository))
        assert "backup target" not in run("plan", "-f", str(file), code=2)

        run("run", "--rm", "-v", "shop_data:/data", "busybox", "touch", "/data/row")
        run("volume", "backup", "shop_data", "--to", "disk")
        node.docker("volume", "rm", "shop_data")
        until(lambda: not node.call_api("/shoal/v1/cluster/volumes"), "the node has reported the removal")
        assert "`shoal volume restore shop_data --from disk`" in run(*up, code=1)

        hidden = repository.rename(tmp_path / "hidden")
        assert "would start empty" not in run("plan", "-f", str(file), code=2)
        hidden.rename(repository)

        run("volume", "restore", "shop_data", "--from", "disk")
        assert "would start empty" not in run(*up)
        assert "row" in run("exec", "shop_db", "ls", "/data")
