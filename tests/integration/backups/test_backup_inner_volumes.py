"""Tests backups of a volume that is mounted above an image's VOLUME, with a real daemon and restic."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster import daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.images import archive, busybox_layer, layer

CONFIG = {"Cmd": ["sleep", "infinity"], "StopSignal": "SIGKILL", "Volumes": {"/pg/data": {}}}
BACKED_UP = {"x-shoal": {"backup": {"to": "disk", "every": "6h"}}}


class Server:
    def __init__(self, node: Daemon, directory: Path) -> None:
        self.node = node
        self.file = directory / "compose.yaml"

    def run(self, *arguments: str) -> str:
        result = self.node.shoal(*arguments)
        assert result.returncode == 0, result.stdout + result.stderr
        return " ".join(f"{result.stdout} {result.stderr}".split())

    def write(self, mounts: dict[str, list[str]], volumes: dict[str, Any]) -> None:
        services = {key: {"image": "store", "pull_policy": "never", "volumes": mounts[key]} for key in mounts}
        self.file.write_text(json.dumps({"name": "shop", "services": services, "volumes": volumes}))

    def deploy(self, mounts: dict[str, list[str]], volumes: dict[str, Any]) -> None:
        self.write(mounts, volumes)
        self.run("up", "--wait", "-f", str(self.file))

    def shell(self, service: str, command: str) -> str:
        return self.run("exec", f"shop_{service}", "sh", "-c", command)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    files = layer({"pg": None, "pg/data": None, "pg/data/seed": b"seed\n"}, modes={"pg/data": 0o700})
    (tmp_path / "store.tar").write_bytes(archive([busybox_layer(), files], ["store:latest"], CONFIG))
    with daemon_cluster(1, 0) as cluster:
        cluster.load()
        server = Server(cluster.daemons[0], tmp_path)
        server.run("load", "--input", str(tmp_path / "store.tar"))
        server.run("volume", "target", "add", "disk", str(tmp_path / "repository"))
        yield server


def test_new_volume_and_its_restored_copy_include_the_inner_volume(server: Server) -> None:
    mounts = {"db": ["db:/pg"], "declared": ["declared:/pg", "/pg/data"]}
    volumes = {"db": BACKED_UP, "declared": BACKED_UP}
    server.write(mounts, volumes)
    server.run("compose", "-f", str(server.file), "run", "--rm", "-T", "db", "sh", "-c", "echo rows >/pg/data/rows")
    server.deploy(mounts, volumes)
    assert server.shell("db", "stat -c %a /pg/data; cat /pg/data/seed /pg/data/rows") == "700 seed rows"
    assert server.shell("declared", "grep -c ' /pg/data ' /proc/mounts") == "1"
    for name in ("shop_db", "shop_declared"):
        assert "incomplete" not in server.run("volume", "backup", name)
    server.run("volume", "check", "--restore", "disk")

    server.run("volume", "restore", "shop_db", "--to", "shop_copy")
    server.deploy({"db": ["db:/pg"], "copy": ["copy:/pg"]}, {"db": {}, "copy": {}})
    for service in ("db", "copy"):
        assert server.shell(service, "cat /pg/data/rows") == "rows"

    # A volume that has other files gets the image's files at the inner path too.
    server.shell("copy", "rm -r /pg/data; touch /pg/other")
    command = "stat -c %a /pg/data; ls /pg/data"
    assert server.run("run", "--rm", "-v", "shop_copy:/pg", "store", "sh", "-c", command) == "700 seed"


def test_existing_inner_volume_is_kept_and_reported_until_the_steps_in_status_are_followed(server: Server) -> None:
    server.deploy({"db": ["db:/pg"]}, {"db": {}})
    server.shell("db", "echo rows >/pg/data/rows; chown -R 999 /pg/data")
    server.deploy({"db": ["db:/pg"]}, {"db": BACKED_UP})
    for command in (("backup", "shop_db"), ("snapshots", "disk"), ("restore", "shop_db", "--in-place", "--yes")):
        assert "of volume shop_db is incomplete: it does not contain /pg/data" in server.run("volume", *command)
    server.run("up", "--wait", "-f", str(server.file))
    assert server.shell("db", "cat /pg/data/rows") == "rows"
    check = server.node.shoal("volume", "check", "--restore", "disk")
    assert check.returncode != 0
    assert "does not contain /pg/data" in check.stderr

    status = " ".join(server.node.shoal("status", "--no-trunc", "shop").stdout.split())
    hint = status.partition("the backups of volume shop_db at /pg do not contain")[2]
    stop, copy, name = re.findall(r"`([^`]+)`", hint)[:3]
    for step in (stop, copy):
        server.run(*step.split()[1:])
    inner = {"name": name.removeprefix("name: "), **BACKED_UP}
    server.deploy({"db": ["db:/pg", "inner:/pg/data"]}, {"db": BACKED_UP, "inner": inner})

    assert server.shell("db", "stat -c '%u %a' /pg/data; cat /pg/data/rows") == "999 700 rows"
    for volume in ("shop_db", "shop_db-data"):
        assert "incomplete" not in server.run("volume", "backup", volume)
    server.run("volume", "check", "--restore", "disk")
    assert "do not contain" not in " ".join(server.node.shoal("status", "shop").stdout.split())
