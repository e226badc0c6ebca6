"""Tests that a preview's data disappears from all nodes, also from one that returns after the preview was created again."""

from pathlib import Path

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import call_host_api, lab, service_containers

pytestmark = pytest.mark.long

STACK = "shop-pr-7"
SERVICE = f"{STACK}_web"
COMPOSE_FILE = """
services:
  web:
    build: .
    command: [sh, -c, "cat /version | tee -a /data/seen /scratch/seen /uploads/seen; exec sleep 100000"]
    stop_signal: SIGKILL
    volumes: [data:/data, /scratch, ./uploads:/uploads]
volumes:
  data:
"""


def deploy(manager: Host, directory: Path, version: str) -> None:
    (directory / "uploads").mkdir(exist_ok=True)
    (directory / "uploads" / "seed").write_text("seed")
    (directory / "compose.yaml").write_text(COMPOSE_FILE)
    (directory / "Dockerfile").write_text(f"FROM busybox\nRUN echo {version} > /version\n")
    manager.shoal("up", "-f", str(directory / "compose.yaml"), "-p", STACK, "--wait")


def read_volumes(host: Host) -> list[str]:
    """Return a word for each start of a task and each of its volumes."""
    files = ("/data/seen", "/scratch/seen", "/uploads/seen")
    return [word for id in service_containers(host, SERVICE) for word in host.docker("exec", id, "cat", *files).split()]


def list_volumes(host: Host) -> list[str]:
    return [volume["Name"] for volume in call_host_api(host, "/volumes")["Volumes"] or ()]


def test_reopened_preview_never_meets_the_data_of_an_absent_node(tmp_path: Path) -> None:
    with lab(1, 1) as cluster_lab:
        manager, worker = cluster_lab.hosts
        cluster = cluster_lab.cluster
        manager.shoal("preview", "create", "shop-pr", "--domain", "preview.internal", "--max", "1")
        manager.docker("node", "update", "--availability", "pause", manager.name)
        deploy(manager, tmp_path, "closed")
        assert read_volumes(worker) == ["closed"] * 3
        manager.docker("node", "update", "--availability", "active", manager.name)

        cluster_lab.cut(worker.name)
        manager.shoal("preview", "rm", STACK)
        deploy(manager, tmp_path, "reopened")
        assert read_volumes(manager) == ["reopened"] * 3
        assert len(list_volumes(worker)) == 3

        cluster_lab.heal()
        cluster.until(lambda: not list_volumes(worker), "the returned node deletes the old volumes", timeout=60)
        assert read_volumes(manager) == ["reopened"] * 3
        logs = manager.shoal("logs", "--since", "1h", STACK)
        assert "reopened" in logs
        assert "closed" not in logs

        manager.docker("node", "update", "--availability", "drain", manager.name)
        cluster.until(lambda: read_volumes(worker) == ["reopened"] * 6, "the new volumes move", timeout=90)

        manager.shoal("preview", "rm", STACK)
        assert STACK not in manager.shoal("registry", "ls")
        for host in cluster_lab.hosts:
            assert [image["RepoTags"] for image in call_host_api(host, "/images/json")] == [["busybox:latest"]]
            assert not host.run("find", "/var/lib/shoal", "-name", "seen", "-o", "-name", "task.json")
