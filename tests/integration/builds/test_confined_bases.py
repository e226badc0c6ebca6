"""Tests that a confined build cannot change the base that other builds get, with a real image store and registry client."""

from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.base_images import MovingBase
from tests.harness.image_store import image_store
from tests.harness.registry import FakeRegistry, digest_of
from worker.builder.base import BuildConfinement, BuildRequest, StaticBuildClient
from worker.builder.base_images import BaseImageResolver
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore


class Node:
    def __init__(self, base: MovingBase, store: LocalImageStore) -> None:
        self.base = base
        self.store = store
        self.distribution = RegistryOperations(DaemonSettings(), store)

    async def resolve(self, name: str = "", platform: str = "", *, is_confined: bool = False, **fields: Any) -> str:
        """Return the release of the base that a build gets."""
        confinement = BuildConfinement("shop", AsyncMock(return_value="")) if is_confined else None
        request = BuildRequest(dockerfile="", **fields)
        with self.store.components.pins.pin_scope() as pins:
            resolver = BaseImageResolver(
                self.store, self.distribution, request, StaticBuildClient(), pins, Mock(), confinement
            )
            image = await resolver.resolve(name or self.base.name, platform, Mock())
        return image.config.config.labels["base"].split()[1]


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    registry = FakeRegistry()
    async with registry.serve(), image_store() as store:
        yield Node(MovingBase(registry), store)


@pytest.mark.parametrize("is_classic", [False, True])
async def test_confined_build_never_moves_a_tag(node: Node, is_classic: bool) -> None:
    base = node.base
    await node.distribution.pull_quietly(parse_reference(base.name))
    tagged = node.store.find(base.name).id
    base.publish(2)
    pinned = f"{base.name}@{digest_of(base.registry.manifests[base.tag][1])}"

    for name, platform, pull in [(pinned, "", False), (base.name, "", True), (base.name, "linux/arm64", True)]:
        assert await node.resolve(name, platform, is_confined=True, pull=pull, is_classic=is_classic) == "2"
        assert node.store.find(base.name).id == tagged
    assert await node.resolve() == "1"


async def test_other_builds_do_not_fall_back_to_the_base_of_a_confined_build(node: Node) -> None:
    await node.resolve()
    node.base.publish(2)
    assert await node.resolve(is_confined=True) == "2"

    node.base.registry.outage_status = 503
    assert await node.resolve() == "1"


@pytest.mark.parametrize(("collectible", "release"), [(True, "2"), (False, "1")])
async def test_tag_of_an_earlier_release_is_checked_only_if_no_user_has_touched_its_image(
    node: Node, collectible: bool, release: str
) -> None:
    await node.distribution.pull_quietly(parse_reference(node.base.name), collectible=collectible)
    node.base.publish(2)

    assert await node.resolve() == release
    node.store.components.catalog.load_records()
    assert await node.resolve() == release
