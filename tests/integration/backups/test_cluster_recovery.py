"""Tests scheduled cluster backups and `shoal cluster recover` with a directory repository.

tests/release/s3 covers a real S3 server and the loss of a cluster of several nodes.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import pytest

from common.backup_keys import parse_backup_key
from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, daemon_cluster
from tests.harness.daemon import TMPFS_DIR, Daemon, daemon
from tests.harness.wait import until

pytestmark = pytest.mark.long

REGISTRY_FLAGS = "--registry", "localhost:5000"
IMAGE = "localhost:5000/shop/db:1"
SECRET = "correct horse battery staple"
# Each task appends the secret to the file, so the file shows what the task found when it started.
DB = {"command": ["sh", "-c", "echo $$(cat /run/secrets/password) >>/data/file; exec sleep 100000"]}


class LostCluster(NamedTuple):
    id: str
    directory: Path

    def recover_flags(self, key: str = "key", repository: str = "repository") -> tuple[str, ...]:
        return "cluster", "recover", "--from", str(self.directory / repository), "--key-file", str(self.directory / key)


def run(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, f"{result.stdout}{result.stderr}{shoald.tail()}"
    return result.stdout


def read_lines(shoald: Daemon, volume: str) -> list[str]:
    file = shoald.root / "volumes" / volume / "_data" / "file"
    return file.read_text().splitlines() if file.exists() else []


def write_project(directory: Path) -> Path:
    (directory / "password").write_text(SECRET)
    service: dict[str, Any] = {**DB, "image": IMAGE, "secrets": ["password"], "stop_signal": "SIGKILL"}
    project = {
        "name": "shop",
        "services": {"db": {**service, "volumes": ["data:/data"]}, "cache": {**service, "volumes": ["cache:/data"]}},
        "volumes": {"data": {}, "cache": {}},
        "secrets": {"password": {"file": "password"}},
    }
    (directory / "compose.json").write_text(json.dumps(project))
    return directory / "compose.json"


@pytest.fixture(scope="module")
def lost() -> Iterator[LostCluster]:
    """Yield what remains of a cluster that backed up its state and one of its two volumes."""
    with TemporaryDirectory(dir=TMPFS_DIR) as name:
        directory = Path(name)
        with daemon_cluster(1, 0, *LONG_HEARTBEAT_FLAGS, flags=REGISTRY_FLAGS) as cluster:
            cluster.load()
            manager = cluster[0]
            manager.docker("tag", "busybox", IMAGE)
            manager.docker("push", IMAGE)
            key = run(manager, "volume", "target", "add", "offsite", str(directory / "repository"))
            (directory / "key").write_text(key)
            run(manager, "up", "--wait", "-f", str(write_project(directory)))
            until(lambda: read_lines(manager, "shop_data"), "the task has written")
            run(manager, "volume", "backup", "shop_data", "--to", "offsite")
            assert "Backed up the cluster" in run(manager, "cluster", "backup-schedule", "set", "offsite")
            assert "in use by the cluster's backups" in manager.shoal("volume", "target", "rm", "offsite").stderr
            cluster_id = manager.call_api("/swarm")["ID"]
        yield LostCluster(cluster_id, directory)


def test_recovery_restores_state_images_and_volumes_after_failed_attempts(lost: LostCluster) -> None:
    (lost.directory / "wrong").write_text("wrong")
    (lost.directory / "password-of-workers").write_text(parse_backup_key((lost.directory / "key").read_text()).password)
    with daemon(*REGISTRY_FLAGS) as node:
        address = "--advertise-addr", node.address
        for flags, message in (
            (lost.recover_flags(key="wrong"), "wrong key"),
            (lost.recover_flags(key="password-of-workers"), "cannot decrypt the cluster state"),
            (lost.recover_flags(repository="absent"), "does not exist"),
        ):
            failed = node.shoal(*flags, *address)
            assert (failed.returncode, message in failed.stderr) == (1, True), failed.stderr
        assert not node.call_api("/volumes")["Volumes"]

        # The attempt fails after it has restored the volume, because a secret appears while it runs.
        command = sys.executable, "-m", "shoal", "-H", node.url, *lost.recover_flags(), *address
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as attempt:
            assert attempt.stdout is not None
            summary = attempt.stdout.readline()
            node.call_api("/secrets/create", "POST", body={"Name": "obstacle", "Data": "eA=="})
            output = attempt.stdout.read()
        assert f"Found cluster {lost.id}" in summary, summary + output
        assert "shop_cache: volume shop_cache is not restored" in output
        assert (attempt.returncode, "1 secrets of its own" in output) == (1, True), output
        assert (read_lines(node, "shop_data"), node.call_api("/services")) == ([SECRET], [])

        node.docker("secret", "rm", "obstacle")
        node.docker("swarm", "init", *address)
        output = run(node, *lost.recover_flags())
        assert ("Recovered cluster" in output, "shop_data: Restoring" in output) == (True, False), output
        until(lambda: read_lines(node, "shop_data") == [SECRET] * 2, "the task continues on the restored data")
        assert (node.call_api("/swarm")["ID"], len(node.call_api("/nodes"))) == (lost.id, 1)
        assert [volume["Name"] for volume in node.call_api("/volumes")["Volumes"]] == ["shop_data"]
        assert "volume shop_data resumed from a backup" in node.shoal("doctor").stdout
        assert "already recovered" in run(node, *lost.recover_flags())
        files = (file for file in node.root.glob("[rbi]*/**/*") if file.is_file() and "rootfs" not in file.parts)
        assert not [file for file in files if SECRET.encode() in file.read_bytes()]
