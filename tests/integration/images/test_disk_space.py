"""Tests image collection, disk pressure and `system df` on a lab cluster. tests/soak/deploys runs the long version."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.model.stack import MAX_REVISIONS
from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.soak.deploys.project import ChangingProject

pytestmark = pytest.mark.long

IMAGE_SIZE = 1 << 20


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(1, 1, "--image-retention", "1s", "--min-free-disk", "100m") as running_lab:
        yield running_lab


def built_image_ids(host: Host) -> list[str]:
    """Return the IDs of all images except the base image."""
    return [
        image["Id"]
        for image in call_host_api(host, "/images/json")
        if "busybox:latest" not in (image["RepoTags"] or ())
    ]


def test_old_deploys_are_collected_and_users_images_are_kept(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    (manager, worker), project = cluster_lab.hosts, ChangingProject(cluster_lab, tmp_path, IMAGE_SIZE)
    project.deploy_next_version()
    (first,) = built_image_ids(worker)
    worker.docker("pull", "localhost:5000/shop-web")
    for _ in range(MAX_REVISIONS + 1):
        project.deploy_next_version()

    def count_copies() -> tuple[int, int, int, int]:
        cached_layers = [row for row in call_host_api(manager, "/system/df")["BuildCache"] if row["Type"] == "regular"]
        manifests = int(manager.shoal("registry", "ls", "--format", "{{.Manifests}}"))
        return len(built_image_ids(manager)), len(built_image_ids(worker)) - 1, manifests, len(cached_layers)

    cluster_lab.cluster.until(lambda: count_copies() == (MAX_REVISIONS,) * 4, "only the retained revisions remain")
    assert first in built_image_ids(worker)

    usage = call_host_api(manager, "/system/df", all="1")
    additional = {row["Type"]: row["Size"] for row in usage["AdditionalUsage"]}
    total = sum(usage[f"{kind}Usage"]["TotalSize"] for kind in ("Image", "Container", "Volume", "BuildCache"))
    assert additional["Registry"] > MAX_REVISIONS * IMAGE_SIZE > additional["Other"]
    assert total + sum(additional.values()) == pytest.approx(manager.used()[0], abs=IMAGE_SIZE)
    assert "Registry" in manager.shoal("system", "df")

    project.check_rollback(project.revision_numbers()[0])
    manager.shoal("down", "-p", "shop")
    cluster_lab.cluster.until(
        lambda: [built_image_ids(manager), built_image_ids(worker)] == [[], [first]], "the stack's images are deleted"
    )
    cluster_lab.cluster.until(lambda: "shop-web" not in manager.shoal("registry", "ls"), "the registry is empty")


def test_node_under_disk_pressure_starts_a_task_that_fits_nowhere_else(cluster_lab: ClusterLab) -> None:
    manager, worker = cluster_lab.hosts
    worker.fill(leave=10 << 20)
    cluster_lab.cluster.until(
        lambda: json.loads(manager.shoal("node", "inspect", worker.name))[0]["Description"].get("DiskPressure"),
        "the worker reports disk pressure",
    )
    options = "--detach", "--name", "new", "--constraint", f"node.hostname=={worker.name}", "--stop-signal", "KILL"
    manager.docker("service", "create", *options, "busybox", "sleep", "100000")
    cluster_lab.cluster.until_running("new", 1)
    worker.unfill()
    manager.docker("service", "rm", "new")
