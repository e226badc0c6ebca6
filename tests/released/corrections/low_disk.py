"""Provides the scenarios in which images compete with applications for a nearly full disk."""

import hashlib
import json
import os

from tests.harness.services import IMAGE, SLEEP
from tests.released.corrections.deadlines import happens_within
from tests.released.node import GIT_SERVER, Node

CACHE_FLAGS = ("--registry-caches", f"hub=http://{GIT_SERVER}")

_MIB = 1 << 20
_DRAIN_SPACE = 55 * _MIB  # enough for the image and its unpacked files
_REPLICA_SPACE = 40 * _MIB  # enough for the compressed image
_LARGE_IMAGE = "localhost:5000/large:1"
_CACHED_REPOSITORY = "http://localhost:5000/v2/hub/app"
_EVICTION_TIMEOUT = 200  # seconds; the cache keeps an image for two minutes after a pull


def _push_large_image(node: Node) -> None:
    manager = node.lab.hosts[0]
    manager.docker("run", "--name", "large", IMAGE, "dd", "if=/dev/urandom", "of=/large", "bs=1M", "count=20")
    manager.docker("commit", "large", _LARGE_IMAGE)
    manager.docker("push", _LARGE_IMAGE)


def drain_into_reserve(node: Node, name: str) -> str:
    """Drain the manager, whose task's image fits on the worker only if it takes the last of the free space."""
    manager, worker = node.lab.hosts
    cluster = node.lab.cluster
    manager.shoal("registry", "update", "--copies", "1")
    manager.docker("node", "update", "--availability", "pause", worker.name)
    _push_large_image(node)
    manager.docker("service", "create", "--detach", "--name", name, _LARGE_IMAGE, *SLEEP)
    cluster.until_running(name, 1)

    worker.run("dd", "if=/dev/zero", "of=/var/lib/shoal/rows", "bs=1M", "count=500")  # makes the reserve 30 MiB
    worker.fill(leave=_DRAIN_SPACE)
    manager.docker("node", "update", "--availability", "active", worker.name)
    manager.docker("node", "update", "--availability", "drain", manager.name)

    def find_outcome() -> str:
        if "cannot spare" in manager.shoal("service", "ps", "--no-trunc", name):
            return "waits"
        return "filled" if worker.docker("ps", "--quiet").strip() else ""

    cluster.until(find_outcome, "the task moves or waits", timeout=90)
    return find_outcome()


def replicate_into_reserve(node: Node, name: str) -> str:
    """Push an image whose replica fits on the worker only if it takes reserved space."""
    _, worker = node.lab.hosts
    worker.run("dd", "if=/dev/zero", "of=/var/lib/shoal/rows", "bs=1M", "count=500")  # makes the reserve 30 MiB
    worker.fill(leave=_REPLICA_SPACE)
    worker.stop()  # a running node reports its free space only every five minutes
    worker.start()
    node.lab.cluster.until_ready()
    _push_large_image(node)

    def find_outcome() -> str:
        if worker.used()[1] < 25 * _MIB:
            return "filled"
        report = node.run_shell(name, "shoal doctor || true")
        return "waits" if f"free disk space on {worker.name}, or add a node" in report else ""

    node.lab.cluster.until(find_outcome, "the replica is stored or waits", timeout=90)
    return find_outcome()


def _publish_static_image(node: Node, layer: bytes) -> list[str]:
    """Write an image as files of the lab's web server, and return the paths that a pull requests."""
    directory = node.lab.hosts[0].root / "tmp/repositories/v2/app"
    (directory / "blobs").mkdir(parents=True)
    (directory / "manifests").mkdir()

    def add_blob(media_type: str, content: bytes) -> dict[str, object]:
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        (directory / "blobs" / digest).write_bytes(content)
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": digest, "size": len(content)}

    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": add_blob("config.v1+json", b"{}"),
        "layers": [add_blob("layer.v1.tar", layer)],
    }
    (directory / "manifests/1").write_text(json.dumps(manifest))
    return ["manifests/1", *(f"blobs/{blob.name}" for blob in (directory / "blobs").iterdir())]


def fill_disk_with_cached_image(node: Node, name: str) -> str:
    host = node.lab.hosts[0]
    for path in _publish_static_image(node, os.urandom(50 * _MIB)):
        host.run("curl", "-fsS", "--retry", "5", "--noproxy", "*", "-o", "/dev/null", f"{_CACHED_REPOSITORY}/{path}")
    host.run("dd", "if=/dev/zero", "of=/var/lib/shoal/rows", "bs=1M", "count=300")
    host.fill(leave=10 * _MIB)

    return "freed" if happens_within(_EVICTION_TIMEOUT, lambda: host.used()[1] > 40 * _MIB) else "full"
