"""Tests how the daemon adds image digests and registry credentials to a deploy request before forwarding it."""

from types import SimpleNamespace
from typing import Any

import pytest

from common.api.parse import encode_base64_json_header
from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import NotFound
from common.model import Deployment, PinnedImage
from common.text.image_reference import ImageReference
from worker.api.projects.images import find_stale_tasks, pin_deployment_images
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL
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


@pytest.mark.parametrize("policy", ["never", "missing", "if_not_present"])
async def test_registry_is_not_queried_if_the_policy_prefers_the_local_image(policy: str) -> None:
    unreachable: Any = None
    deployment = Deployment(project={"services": {"db": {"image": "a.io/x", "pull_policy": policy}}})
    assert (await pin_deployment_images(unreachable, deployment, {}, {})).images == {}


@pytest.mark.parametrize(
    ("image", "id", "settings", "is_stale"),
    [
        ("app:latest", "old", {}, True),
        ("app:latest", "new", {}, False),
        ("app:latest", "old", {"deploy": {}}, False),  # `stack deploy`
        ("app:latest@sha256:1", "old", {}, False),
        ("app:latest@sha256:1", "old", {"pull_policy": "never"}, True),
    ],
)
def test_task_is_stale_if_its_tag_moved(image: str, id: str, settings: dict[str, Any], is_stale: bool) -> None:
    service = {"image": "app", "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}, **settings}
    container: Any = SimpleNamespace(
        labels={SERVICE_NAME_LABEL: "shop_web", TASK_LABEL: "t1"}, record=SimpleNamespace(image=image, image_id=id)
    )
    images: Any = SimpleNamespace(find={"docker.io/library/app:latest": SimpleNamespace(id="new")}.get)
    stale = find_stale_tasks("shop", Deployment(project={"services": {"web": service}}), [container], images)
    assert stale == ["t1"] * is_stale
