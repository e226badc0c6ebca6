"""Tests with real daemons that volumes wait after its node's removal, and that the printed restore ends the wait."""

import re
from pathlib import Path

import pytest

from tests.harness.cluster import daemon_cluster, swarm_error
from tests.harness.wait import until

COMPOSE_FILE = """
name: shop
services:
  db: {image: busybox, command: sleep 9999, stop_signal: SIGKILL, restart: always, volumes: ["data:/data"]}
  web: {image: busybox, command: sleep 9999, stop_signal: SIGKILL, restart: always, volumes: ["uploads:/uploads"]}
volumes:
  uploads: {}
  data: {x-shoal: {backup: {to: disk, every: 6h}}}
"""


@pytest.mark.slow
@pytest.mark.parametrize(("role", "flags"), [("worker", ()), ("manager", ("--in-place",))])
def test_database_waits_for_the_printed_restore(tmp_path: Path, role: str, flags: tuple[str, ...]) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE_FILE)
    compose = ("compose", "-f", str(file))
    with daemon_cluster(2, 0, form=False) as cluster:
        survivor, lost = cluster.daemons
        cluster.init()
        cluster.join(lost, role)
        cluster.until_nodes(survivor, 2)
        cluster.load()

        def run(*arguments: str, code: int = 0) -> str:
            result = survivor.shoal(*arguments)
            assert result.returncode == code, result.stdout + result.stderr
            return result.stdout + result.stderr

        run("volume", "target", "add", "disk", str(tmp_path / "repository"))
        run("node", "update", "--availability", "pause", cluster.node_id(survivor))
        run("up", "--wait", "-f", str(file))
        run("node", "update", "--availability", "active", cluster.node_id(survivor))
        until(
            lambda: any(volume.get("BackedUp") for volume in survivor.call_api("/shoal/v1/cluster/volumes")),
            "the first backup",
            timeout=60,
        )
        run(*compose, "exec", "-T", "db", "sh", "-c", "echo precious >/data/rows")
        run("volume", "backup", "shop_data")

        lost_id = cluster.node_id(lost)
        lost.kill()
        if role == "manager":
            until(lambda: "does not have a leader" in swarm_error(survivor), "the quorum is lost", every=0.1)
            removal = run("swarm", "init", "--force-new-cluster")
        else:
            removal = run("node", "rm", "--force", "--yes", lost_id)
        assert "volume shop_uploads exists only on node" in removal
        assert "volume move" not in removal or role == "worker"
        until(lambda: "removed node" in run("service", "ps", "--no-trunc", "shop_db"), "the task waits", every=0.5)

        outputs = [
            run("status", "shop", code=1),
            run(*compose, "ps"),
            run("up", "--wait", "--wait-timeout", "3", "-f", str(file), code=1),
        ]
        for output in (removal, *outputs):
            assert "tasks wait until an admin runs `shoal volume restore shop_data --on" in " ".join(output.split())
            assert "reservations" not in output
        status = run("status", "shop", "--no-trunc", code=1)
        assert "`shoal volume choose shop_uploads " in " ".join(status.split())
        assert not {"shop_data", "shop_uploads"} & {*run("volume", "ls", "--quiet").split()}

        command = re.search(r"`shoal (volume restore [^`]+)`", removal)[1]
        run(*command.split(), *flags)
        reading = (*compose, "exec", "-T", "db", "cat", "/data/rows")
        until(lambda: "precious" in survivor.shoal(*reading).stdout, "the database has its data", timeout=60, every=1)
