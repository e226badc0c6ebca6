"""Tests reading a backup's files through a manager, while another node has the volume."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

VOLUME = f"data{os.getpid()}"  # identifies this test's restic processes
LARGE_SIZE = 64 << 20  # bytes; more than all buffers between restic and the client


def output_of(node: Daemon, *arguments: str | Path) -> str:
    result = node.shoal("volume", *map(str, arguments))
    assert result.returncode == 0, result.stderr
    return result.stdout


def start_large_download(manager: Daemon) -> subprocess.Popen[bytes]:
    """Return a client that has received the first bytes, and waits for its output to be read."""
    shoal = Path(sys.executable).with_name("shoal")
    command = [shoal, "-H", manager.url, "volume", "download", VOLUME, "large", "-", "--from", "spare"]
    client = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert client.stdout.read(5) == b"large"
    return client


def is_dumping() -> bool:
    search = ["pgrep", "-f", f"^restic dump .* /volumes/{VOLUME}/"]
    return subprocess.run(search, capture_output=True, check=False).returncode == 0


@pytest.fixture
def cluster() -> Iterator[DaemonCluster]:
    """Return a cluster whose manager hosts the backups of the worker's volume."""
    with daemon_cluster(1, 1, *LONG_HEARTBEAT_FLAGS) as nodes:
        manager, worker = nodes.daemons
        body = {"Name": VOLUME, "Labels": {"com.docker.stack.namespace": "shop"}}
        root = Path(worker.call_api("/volumes/create", "POST", body=body)["Mountpoint"])
        (root / "note").write_text("saved")
        (root / "large").write_bytes(bytes(LARGE_SIZE))
        until(lambda: manager.call_api("/shoal/v1/cluster/volumes"), "the worker has reported its volume")
        output_of(manager, "target", "add", "spare", f"nodes:{nodes.node_id(manager)}")
        output_of(manager, "backup", VOLUME, "--to", "spare")
        yield nodes


def test_download_is_relayed_and_fails_with_either_end(cluster: DaemonCluster, tmp_path: Path) -> None:
    manager, worker = cluster.daemons
    output_of(manager, "download", VOLUME, ".", tmp_path / "all", "--from", "spare")
    assert (tmp_path / "all/large").read_bytes() == bytes(LARGE_SIZE)

    with start_large_download(manager) as client:
        assert output_of(manager, "files", "-q", VOLUME, "--from", "spare") == "large\nnote\n"
        assert is_dumping()
        client.kill()
    until(lambda: not is_dumping(), "restic has stopped")

    with start_large_download(manager) as client:
        worker.kill()
        _, error = client.communicate()
    assert (client.returncode, b"the download failed" in error) == (1, True), error

    download = ("download", VOLUME, "note", str(tmp_path), "--from", "spare")
    assert "pass --on NODE" in manager.shoal("volume", *download).stderr
    output_of(manager, *download, "--on", cluster.node_id(manager))
    assert (tmp_path / "note").read_text() == "saved"
