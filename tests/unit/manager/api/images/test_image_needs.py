"""Tests that a node may drop an image only if old revisions alone need it, and the built-in registry can replace it."""

from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from common.model import PinnedImage, Revision, Stack, StackSpec
from common.protocol.references import ImageNeed, ReferenceQuery
from common.text.image_reference import parse_reference
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.registry_calls import add_node, fake_digest, put_blob, put_manifest
from worker.images.cluster_references import ClusterImageReferences

REPOSITORY = "localhost:5000/app"
TAG = f"{REPOSITORY}:1"
DIGEST = fake_digest("image")
PUSHED = f"{REPOSITORY}@{DIGEST}"
OTHER = Revision(number=0)


def revision(image: str = TAG, digest: str = DIGEST) -> Revision:
    images = {"web": PinnedImage(digest=digest)} if digest else {}
    return Revision(number=0, project={"services": {"web": {"image": image}}}, images=images)


async def push(manager: Api, holder: str = NODE) -> None:
    await add_node(manager, NODE)
    await put_blob(manager, "layer", node=holder)
    await put_manifest(manager, "image", "layer")


async def add_stack(manager: Api, name: str, *revisions: Revision) -> None:
    await manager.store.commit([PutObject(Stack(id=name, spec=StackSpec(name=name), revisions=[*revisions]))])


async def fetch_need(manager: Api, *names: str) -> ImageNeed:
    """Return what a node concludes about its image with these names."""

    async def call_any(method: str, path: str, query: ReferenceQuery) -> bytes:
        return msgspec.json.encode(await manager.post(path, msgspec.to_builtins(query)))

    image: Any = Mock(id=fake_digest("config"))
    catalog = Mock(references=lambda id: map(parse_reference, names))
    references = ClusterImageReferences(Mock(call_any=call_any), catalog, lambda domain: domain == "localhost:5000")
    return (await references.fetch_needs([image]))[image.id].reason


@pytest.mark.parametrize(
    ("revisions", "names", "expected"),
    [
        pytest.param([revision(), OTHER, OTHER], [TAG, PUSHED], ImageNeed.RESTORABLE, id="old"),
        pytest.param([revision(PUSHED, ""), OTHER, OTHER], [PUSHED], ImageNeed.RESTORABLE, id="digest-in-name"),
        pytest.param([revision(), OTHER], [PUSHED], ImageNeed.PREVIOUS_REVISION, id="previous"),
        pytest.param([revision(), OTHER, revision()], [PUSHED], ImageNeed.PREVIOUS_REVISION, id="deployed-again"),
        pytest.param([revision(), OTHER, OTHER], [TAG], ImageNeed.OLD_REVISION, id="never-pushed"),
        pytest.param(
            [revision(digest=""), revision(), OTHER, OTHER], [TAG, PUSHED], ImageNeed.OLD_REVISION, id="unpinned-tag"
        ),
        pytest.param(
            [revision("example.com/app"), OTHER, OTHER],
            [f"example.com/app@{DIGEST}"],
            ImageNeed.OLD_REVISION,
            id="external",
        ),
        pytest.param(
            [revision("example.com/app"), OTHER, OTHER], [PUSHED], ImageNeed.OLD_REVISION, id="pulls-from-elsewhere"
        ),
    ],
)
async def test_need_follows_from_the_revisions(
    manager: Api, revisions: list[Revision], names: list[str], expected: ImageNeed
) -> None:
    await push(manager)
    await add_stack(manager, "shop", *revisions)
    assert await fetch_need(manager, *names) is expected


async def test_recent_revision_of_another_stack_keeps_the_image(manager: Api) -> None:
    await push(manager)
    await add_stack(manager, "shop", revision(), OTHER, OTHER)
    await add_stack(manager, "blog", revision(), OTHER)
    assert await fetch_need(manager, PUSHED) is ImageNeed.PREVIOUS_REVISION


async def test_image_is_restorable_only_while_a_ready_node_holds_its_layers(manager: Api) -> None:
    await add_stack(manager, "shop", revision(), OTHER, OTHER)
    assert await fetch_need(manager, PUSHED) is ImageNeed.OLD_REVISION

    await add_node(manager, "holder")
    await push(manager, "holder")
    assert await fetch_need(manager, PUSHED) is ImageNeed.RESTORABLE

    await add_node(manager, "holder", "down")
    assert await fetch_need(manager, PUSHED) is ImageNeed.OLD_REVISION
