"""Defines the image operations to interrupt. They run one at a time, each on its own content."""

import http.client
import json
import os
import random
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.harness.daemon import REPO, Daemon
from tests.harness.images import archive, busybox_archive, busybox_layer, layer
from tests.harness.machine import run_in_netns

UPSTREAM_PORT, CLUSTER_REGISTRY_PORT = 5001, 5000  # an external registry and the cluster's own
IMAGE_COUNT = 3
_DOCKERFILE = (
    "FROM busybox\nRUN echo {0} >/one && rm /etc/group\nCOPY file /two\nFROM busybox\nCOPY --from=0 /two /one /\n"
)


class ImageWorkload:
    """Starts image operations. `start` returns the client process for one of `kinds`, which may fail when the daemon is killed."""

    def __init__(self, node: Daemon, folder: Path, rng: random.Random) -> None:
        self._node = node
        self._directory = folder
        self._rng = rng
        self._count = 0
        self._kinds: dict[str, Callable[[], list[str]]] = {
            "pull": self._pull,
            "push": self._push,
            "build": self._build,
            "load": self._load,
            "prune": self._prune,
            "collect": self._collect,
        }

    @property
    def kinds(self) -> list[str]:
        return list(self._kinds)

    def prepare(self) -> None:
        """Push test images to the upstream registry, and load busybox locally."""
        self._node.docker("load", "-i", str(busybox_archive()))
        self._node.docker("create", "--name", "holder", "busybox")  # keeps busybox from being pruned
        for number in range(IMAGE_COUNT):
            name = f"localhost:{UPSTREAM_PORT}/up:{number}"
            layers = [busybox_layer(), *(layer({f"data-{n}": self._rng.randbytes(1 << 20)}) for n in range(4))]
            self._node.docker("load", "-i", str(self._write_archive(archive(layers, [name]))))
            self._node.docker("push", "-q", name)
            self._node.docker("rmi", name)

    def start(self, kind: str) -> subprocess.Popen[bytes]:
        self._count += 1
        command = self._kinds[kind]()
        return subprocess.Popen(
            command,
            env={**os.environ, "DOCKER_BUILDKIT": "0", "DOCKER_HOST": self._node.url, "SHOAL_HOST": self._node.url},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=REPO,
        )

    def _pull(self) -> list[str]:
        self._node.docker("rmi", "-f", f"localhost:{UPSTREAM_PORT}/up:0", check=False)
        return [
            "docker",
            "pull",
            f"localhost:{UPSTREAM_PORT}/up:{self._rng.choice([0, self._rng.randrange(IMAGE_COUNT)])}",
        ]

    def _push(self) -> list[str]:
        name = f"localhost:{CLUSTER_REGISTRY_PORT}/app{self._count % 3}:{self._count}"
        self._node.docker("load", "-i", str(self._write_random_image(name)))
        return ["docker", "push", name]

    def _build(self) -> list[str]:
        context = self._directory / "context"
        context.mkdir(exist_ok=True)
        (context / "Dockerfile").write_text(_DOCKERFILE.format(self._count))
        (context / "file").write_bytes(self._rng.randbytes(1 << 20))
        return ["docker", "build", "-t", f"built:{self._count}", str(context)]

    def _load(self) -> list[str]:
        return ["docker", "load", "-i", str(self._write_random_image(f"loaded:{self._count}"))]

    def _prune(self) -> list[str]:
        return ["docker", "image", "prune", "-af"]

    def _collect(self) -> list[str]:
        tags = list_registry_tags(self._node)
        if sample := self._rng.sample(tags, len(tags) // 2):
            self._node.shoal("registry", "rm", "--yes", *(f"{repository}:{tag}" for repository, tag in sample))
        return [sys.executable, "-m", "shoal", "registry", "gc", "--force", "--untagged"]

    def _write_random_image(self, name: str) -> Path:
        return self._write_archive(archive([busybox_layer(), layer({"x": self._rng.randbytes(3 << 20)})], [name]))

    def _write_archive(self, data: bytes) -> Path:
        path = self._directory / "image.tar"
        path.write_bytes(data)
        return path


def list_registry_tags(node: Daemon) -> list[tuple[str, str]]:
    """Return every (repository, tag) in the cluster's registry."""
    tags = []
    for repository in _get(node, "_catalog")["repositories"]:
        tags += [(repository, tag) for tag in _get(node, f"{repository}/tags/list")["tags"]]
    return tags


def check_registry_images(node: Daemon) -> list[str]:
    """Fetch and verify every tagged image in the cluster's registry with skopeo, and return the errors."""
    errors = []
    for repository, tag in list_registry_tags(node):
        name = f"docker://localhost:{CLUSTER_REGISTRY_PORT}/{repository}:{tag}"
        copy = ["skopeo", "copy", "-q", "--src-tls-verify=false", name, "docker-archive:/dev/stdout"]
        result = subprocess.run(node.inside(*copy), capture_output=True, check=False)
        if result.returncode:
            errors.append(f"{name}: {result.stderr.decode(errors='replace')}")
    return errors


def _get(node: Daemon, path: str) -> Any:
    with closing(http.client.HTTPConnection("localhost", CLUSTER_REGISTRY_PORT)) as connection:
        run_in_netns(Path("/run/netns", node.netns), connection.connect)
        connection.request("GET", f"/v2/{path}")
        response = connection.getresponse()
        assert response.status == 200, f"{path}: {response.status}"
        return json.load(response)
