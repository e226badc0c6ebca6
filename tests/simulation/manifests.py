"""Builds registry manifests, and services that use them, in a simulated cluster."""

from typing import Any

from common.model import (
    ServiceMode,
    ServiceSpec,
)
from common.model.service import Replicated
from common.protocol.registry_api import Blob, Manifest, PutBlob, PutManifest
from manager.registry import mutations
from tests.simulation.cluster import Simulation, template


def digest(name: str) -> str:
    return "sha256:" + name.encode().hex().ljust(64, "0")


def push(
    cluster: Simulation,
    name: str,
    tag: str = "latest",
    *,
    collectible: bool = True,
    repository: str = "app",
    **fields: Any,
) -> str:
    """Push an image with a shared layer and a layer of its own, and return its pinned reference."""
    blobs = [Blob(digest=digest(layer), size=10) for layer in ("base", f"{name} layer")]
    for blob in blobs:
        cluster.commit(*mutations.put_blob(cluster.view, PutBlob(node_id="node0", repository=repository, blob=blob)))
    manifest = Manifest(digest=digest(name), size=1, media_type="manifest")
    request = PutManifest(
        node_id="node0",
        repository=repository,
        manifest=manifest,
        tags=[tag],
        blobs=blobs,
        collectible=collectible,
        **fields,
    )
    cluster.commit(*mutations.put_manifest(cluster.view, request)[0])
    cluster.settle()
    return f"localhost:5000/{repository}:{tag}@{digest(name)}"


def spec(image: str, replicas: int = 0) -> ServiceSpec:
    mode = ServiceMode(replicated=Replicated(replicas=replicas))
    return ServiceSpec(name="web", task_template=template(image), mode=mode)
