"""Tests that a backup which misses an image's VOLUME below the mount says so, with a real daemon and restic."""

from pathlib import Path

from tests.harness.cluster import daemon_cluster
from tests.harness.images import archive, busybox_layer

CONFIG = {"Cmd": ["sleep", "infinity"], "StopSignal": "SIGKILL", "Volumes": {"/pg/data": {}}}
COMPOSE_FILE = """
name: shop
services:
  hidden: {image: store, pull_policy: never, volumes: ["hidden:/pg"]}
  declared: {image: store, pull_policy: never, volumes: ["declared:/pg", "/pg/data"]}
  exact: {image: store, pull_policy: never, volumes: ["exact:/pg/data"]}
volumes:
  hidden: {x-shoal: {backup: {to: disk, every: 6h}}}
  declared: {}
  exact: {}
"""


def test_backup_commands_warn_about_a_missed_path_and_succeed(tmp_path: Path) -> None:
    (tmp_path / "store.tar").write_bytes(archive([busybox_layer()], ["store:latest"], CONFIG))
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    with daemon_cluster(1, 0) as cluster:
        (node,) = cluster.daemons

        def run(*arguments: str) -> str:
            result = node.shoal(*arguments)
            assert result.returncode == 0, result.stderr
            assert "does not contain" not in result.stdout
            return result.stderr

        run("load", "--input", str(tmp_path / "store.tar"))
        run("volume", "target", "add", "disk", str(tmp_path / "repository"))
        run("up", "--wait", "-f", str(tmp_path / "compose.yaml"))
        for name in ("shop_declared", "shop_exact"):
            assert "does not contain" not in run("volume", "backup", name, "--to", "disk")

        for command in (("backup", "shop_hidden"), ("snapshots", "disk"), ("check", "--restore", "disk")):
            errors = run("volume", *command)
            assert errors.count("does not contain") == 1
            assert "of volume shop_hidden does not contain /pg/data" in errors
        status = " ".join(node.shoal("status", "shop").stdout.split())
        assert "the backups of volume shop_hidden at /pg do not contain" in status
