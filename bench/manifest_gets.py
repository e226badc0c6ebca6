"""Counts the manifest GETs that a private registry receives for a deploy on three nodes, compared with a deploy on one."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

from bench.figure import BenchResult
from examples.lab.layout import OUTSIDE
from tests.harness.images import busybox_layer, layer
from tests.harness.lab import ClusterLab, lab
from tests.harness.upstream import UPSTREAM, Upstream, upstream

USER = "me"
PASSWORD = "right"


def main() -> list[BenchResult]:
    with (
        lab(1, 2, "--insecure-registries", OUTSIDE) as testbed,
        upstream(testbed, account=(USER, PASSWORD)) as registry,
        tempfile.TemporaryDirectory() as directory,
    ):
        one = _count_gets(testbed, registry, Path(directory), nodes=1)
        three = _count_gets(testbed, registry, Path(directory), nodes=3)
    return [BenchResult(name="three_nodes", value=three, unit="GETs", peer="one node", peer_value=one)]


def _count_gets(testbed: ClusterLab, registry: Upstream, directory: Path, *, nodes: int) -> int:
    stack = f"on{nodes}"
    registry.push(f"{stack}:1", [busybox_layer(), layer({stack: b""})])
    deploy = {"replicas": nodes, "placement": {"max_replicas_per_node": 1}}
    service = {"image": f"{UPSTREAM}/{stack}:1", "command": "sleep 3600", "stop_signal": "SIGKILL", "deploy": deploy}
    file = directory / "stack.yml"
    file.write_text(json.dumps({"version": "3.8", "services": {"app": service}}))

    manager = testbed.managers[0]
    config = ("--config", str(directory))
    manager.docker(*config, "login", "--username", USER, "--password-stdin", UPSTREAM, stdin=PASSWORD)
    manager.docker(*config, "stack", "deploy", "--with-registry-auth", "--compose-file", str(file), stack)
    testbed.cluster.until_running(f"{stack}_app", nodes)
    return registry.manifest_gets()
