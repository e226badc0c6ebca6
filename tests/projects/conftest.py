"""Provides one lab with both deployment targets: a standalone node that sees the client's files, and three nodes that do not."""

import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from examples.lab.cluster import Cluster
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import lab
from tests.projects.mirror import MIRROR_URL, start_mirror
from tests.projects.project import Project, Target

# Lab hosts share /var/tmp with this machine, and have their own /dev/shm.
_PROJECT_PARENTS = {"local": "/var/tmp", "remote": "/dev/shm"}


def _images() -> dict[str, bytes]:
    """Return images that serve their file system on port 80. Like most databases, example/database declares a volume."""
    layers = [busybox_layer(), layer({"index.html": b"published\n"})]
    server = {"Cmd": ["httpd", "-f", "-p", "80", "-h", "/"], "StopSignal": "SIGKILL"}
    return {
        "example/app:latest": archive(layers, [], server),
        "example/database:latest": archive(layers, [], {**server, "Volumes": {"/data": {}}}),
    }


@pytest.fixture(scope="module")
def targets() -> Iterator[dict[str, Target]]:
    with lab(1, 3, "--registry-mirrors", MIRROR_URL, form=False) as cluster_lab:
        start_mirror(cluster_lab, _images())
        *members, standalone = cluster_lab.hosts
        Cluster(members).form()
        yield {"local": Target([standalone], is_local=True), "remote": Target(members, is_local=False)}


@pytest.fixture(params=_PROJECT_PARENTS)
def project(request: pytest.FixtureRequest, targets: dict[str, Target]) -> Iterator[Project]:
    """Provide an empty project, once for each target. Its stack is removed afterwards."""
    with TemporaryDirectory(prefix="shoal-project-", dir=_PROJECT_PARENTS[request.param]) as home:
        directory = Path(home, "checkout")
        directory.mkdir()
        created = Project(targets[request.param], f"shop{os.urandom(2).hex()}", directory, Path(home))
        yield created
        created.shoal("down", "--volumes", "-p", created.name)
