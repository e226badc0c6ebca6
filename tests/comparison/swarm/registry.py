"""Publishes images in the two registries of a target. It uses their API, which is much cheaper than `docker push`."""

import base64
import gzip
import json
import shutil
import socket
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from tests.harness.daemon import Daemon
from tests.harness.images import PATH, archive, busybox_layer, layer
from tests.harness.machine import run_in_netns
from tests.harness.registry import OCI, digest_of

PORTS = {"public": 5001, "private": 5002}
CREDENTIALS = ("deployer", "password")
_IMAGE_CONFIG = {"Cmd": ["sleep", "1d"], "StopSignal": "SIGKILL", "Env": [PATH]}
_MANIFEST_TYPE = f"{OCI}manifest.v1+json"


def registry_address(name: str) -> str:
    return f"127.0.0.1:{PORTS[name]}"


def expand_image(image: str, repository: str) -> str:
    registry, tag = image.split(":")
    return f"{registry_address(registry)}/{repository}:{tag}"


def create_local_archive(reference: str, version: str) -> bytes:
    return archive([busybox_layer(), layer({"image": version.encode()})], [reference], _IMAGE_CONFIG)


class Registry:
    def __init__(self, engine: Daemon, port: int, directory: Path) -> None:
        self._netns = Path("/run/netns", engine.netns)
        self._port = port
        self._directory = directory
        self._base_id = digest_of(busybox_layer())
        self._base = self._upload_layer("base", busybox_layer())

    def push(self, repository: str, tag: str, version: str) -> None:
        """Point the tag at a new image, whose containers report `version`."""
        top = layer({"image": version.encode()})
        rootfs = {"type": "layers", "diff_ids": [self._base_id, digest_of(top)]}
        config = {"architecture": "amd64", "os": "linux", "config": _IMAGE_CONFIG, "rootfs": rootfs}
        self._send("POST", f"/v2/{repository}/blobs/uploads/?from=base&mount={self._base['digest']}")
        manifest = {
            "schemaVersion": 2,
            "mediaType": _MANIFEST_TYPE,
            "config": self._upload(repository, "config.v1+json", json.dumps(config).encode()),
            "layers": [self._base, self._upload_layer(repository, top)],
        }
        self._send("PUT", f"/v2/{repository}/manifests/{tag}", json.dumps(manifest).encode(), _MANIFEST_TYPE)

    def untag(self, repository: str, tag: str) -> None:
        """Delete only the tag, which the API cannot do."""
        tags = self._directory / "docker/registry/v2/repositories" / repository / "_manifests/tags"
        shutil.rmtree(tags / tag, ignore_errors=True)

    def _upload_layer(self, repository: str, tar: bytes) -> dict[str, object]:
        return self._upload(repository, "layer.v1.tar+gzip", gzip.compress(tar, compresslevel=1, mtime=0))

    def _upload(self, repository: str, kind: str, data: bytes) -> dict[str, object]:
        location = self._send("POST", f"/v2/{repository}/blobs/uploads/")
        self._send("PUT", f"{location}&digest={digest_of(data)}", data)
        return {"mediaType": OCI + kind, "digest": digest_of(data), "size": len(data)}

    def _send(self, method: str, url: str, body: bytes = b"", content_type: str = "application/octet-stream") -> str:
        """Return the response's location."""
        address = ("127.0.0.1", self._port)
        login = base64.b64encode(":".join(CREDENTIALS).encode()).decode()
        with closing(HTTPConnection(*address)) as connection:
            connection.sock = run_in_netns(self._netns, partial(socket.create_connection, address))
            connection.request(method, url, body, {"Content-Type": content_type, "Authorization": f"Basic {login}"})
            response = connection.getresponse()
            assert response.status < 300, response.read()
            return response.getheader("Location", "")
