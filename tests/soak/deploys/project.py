"""Provides a compose project whose image changes with every deploy."""

import os
from pathlib import Path

from cli.api.urls import stack_api_path
from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api, service_containers

COMPOSE_FILE = """
name: shop
services:
  web:
    build: .
    stop_signal: SIGKILL
    deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}
"""


class ChangingProject:
    """Runs one task on every host. Version N is deployed as revision N, and has `size` random bytes."""

    def __init__(self, cluster_lab: ClusterLab, directory: Path, size: int) -> None:
        self._lab, self._directory, self._size = cluster_lab, directory, size
        self._manager = cluster_lab.managers[0]
        self.version = 0
        (directory / "compose.yaml").write_text(COMPOSE_FILE)
        (directory / "Dockerfile").write_text("FROM busybox\nCOPY data version /\nCMD exec sleep 100000\n")

    def deploy_next_version(self) -> None:
        self.version += 1
        (self._directory / "data").write_bytes(os.urandom(self._size))
        (self._directory / "version").write_text(str(self.version))
        self._manager.shoal("up", "-f", str(self._directory / "compose.yaml"), "--wait")

    def revision_numbers(self) -> list[int]:
        return [revision["Number"] for revision in call_host_api(self._manager, stack_api_path("shop"))["Revisions"]]

    def check_rollback(self, revision: int) -> None:
        self._manager.shoal("stack", "rollback", "--to", str(revision), "shop")
        self._lab.cluster.until(
            lambda: all(running_versions(host) == [revision] for host in self._lab.hosts),
            f"every host runs version {revision}",
        )


def running_versions(host: Host) -> list[int]:
    return [int(host.docker("exec", id, "cat", "/version")) for id in service_containers(host, "shop_web")]
