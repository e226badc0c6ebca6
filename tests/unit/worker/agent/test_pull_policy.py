"""Tests when a task's image is pulled."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.errors import NotFound
from common.text.image_reference import ImageReference
from tests.harness.tasks import make_assignments, task
from worker.agent.images.images import ensure_task_images

DIGEST = f"app@sha256:{'0' * 64}"


def pulled_images(image: str, policy: str, *local_images: str, confined: bool = False) -> list[str]:
    """Return the images that are pulled for a task on a node that already has the given local images."""
    pulled: list[str] = []

    def find(name: str) -> Mock:
        if name not in local_images:
            raise NotFound(f"No such image: {name}")
        return Mock()

    async def pull_quietly(reference: ImageReference, *_: Any, collectible: bool, accepted_digest: str) -> None:
        assert collectible
        pulled.append(reference.familiar_reference)

    images: Any = Mock(find=find)
    images.components.catalog.is_pulled_tag.return_value = False
    images.components.catalog.find.return_value.config.architecture = ""
    distribution: Any = SimpleNamespace(pull_quietly=pull_quietly, is_cluster_registry="localhost:5000".__eq__)
    test_task = replace(task(image=image, pull_policy=policy), confined=confined)
    asyncio.run(ensure_task_images(images, distribution, test_task, make_assignments(test_task)))
    return pulled


def test_local_image_is_used_unless_the_policy_is_always() -> None:
    assert pulled_images("app:1", "") == pulled_images("app:1", "missing") == ["app:1"]
    assert pulled_images("app:1", "", "app:1") == pulled_images("app:1", "never", "app:1") == []
    assert pulled_images("app:1", "always", "app:1") == ["app:1"]
    assert pulled_images(DIGEST, "always", DIGEST) == [], "a digest always identifies the same image"


def test_policy_never_fails_if_the_image_is_missing() -> None:
    with pytest.raises(NotFound, match="No such image: app:1, and its pull policy is never"):
        pulled_images("app:1", "never")


def test_policy_never_still_fetches_what_a_deploy_built() -> None:
    assert pulled_images(f"localhost:5000/{DIGEST}", "never") == [f"localhost:5000/{DIGEST}"]
    with pytest.raises(NotFound):
        pulled_images(DIGEST, "never")


def test_confined_task_cannot_reference_an_image_by_id() -> None:
    id = "0123456789ab"
    assert pulled_images(id, "", id) == []
    assert pulled_images(id, "", id, confined=True) == [f"{id}:latest"]
    assert pulled_images("app:1", "", "docker.io/library/app:1", confined=True) == []
