"""Tests how the daemon adds image digests and registry credentials to a deploy request before forwarding it."""

from types import SimpleNamespace
from typing import Any

from common.api.parse import encode_base64_json_header
from common.errors import NotFound
from common.model import Deployment, PinnedImage
from common.text.image_reference import ImageReference
from worker.api.projects.images import pin_deployment_images
from worker.host.registry_errors import PullDenied
from worker.images.distribution.credentials import CONFIG_HEADER, RegistryCredentials

IMAGES = {
    "one": "a.io/x",
    "same": "a.io/x",
    "lost": "b.io/x",
    "given": "a.io/y",
    "kept": "d.io/x",
    "wrong": "A B",
    "left": "c.io/z",
}


async def test_only_missing_digests_and_credentials_are_filled_in() -> None:
    async def describe(image: ImageReference, credentials: RegistryCredentials) -> dict[str, Any]:
        lookups.append((image.domain, credentials.username))
        if image.domain == "d.io" and credentials.username != "cluster":
            raise PullDenied("authentication required")
        if image.domain == "b.io":
            raise NotFound("no such image")
        return {"Descriptor": {"digest": "sha256:1"}}

    lookups: list[tuple[str, str]] = []
    distribution: Any = SimpleNamespace(describe=describe)
    project = {"services": {name: {"image": image} for name, image in IMAGES.items()}}
    deployment = Deployment(
        project=project, images={"given": PinnedImage()}, credentials={"same": ""}, only=[*IMAGES][:-1]
    )
    user_auth, cluster_auth = (
        encode_base64_json_header({"a.io": {"username": "me"}}),
        encode_base64_json_header({"username": "cluster", "serveraddress": "d.io"}),
    )
    pinned = await pin_deployment_images(distribution, deployment, {CONFIG_HEADER: user_auth}, {"d.io": cluster_auth})
    assert sorted(lookups) == [("a.io", "me"), ("b.io", ""), ("d.io", "cluster")]
    assert {name: image.digest for name, image in pinned.images.items()} == {
        "one": "sha256:1",
        "same": "sha256:1",
        "given": "",
        "kept": "sha256:1",
    }
    assert {name for name, credentials in pinned.credentials.items() if credentials} == {"one", "given"}
