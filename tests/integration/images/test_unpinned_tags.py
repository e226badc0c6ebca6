"""Tests which image a new task gets if its node already has the tag, with a real image store and registry client."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.image_store import image_store, load
from tests.harness.images import archive, layer
from tests.harness.registry import OCI, FakeRegistry
from tests.harness.tasks import task
from worker.agent.images import images
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import host_platform
from worker.images.store import LocalImageStore


class Node:
    def __init__(self, registry: FakeRegistry, store: LocalImageStore) -> None:
        self.registry = registry
        self.store = store
        self.name = f"{registry.host}/app:prod"
        self.distribution = RegistryOperations(DaemonSettings(), store)

    def publish(self, version: str) -> None:
        self.registry.image("prod", [], Labels={"version": version})

    async def start_task(self, policy: str = "", labels: dict[str, str] | None = None) -> str | None:
        """Return the version that a new task would run."""
        new_task = replace(task(image=self.name, pull_policy=policy), service_annotations=labels)
        await images.ensure_task_images(self.store, self.distribution, new_task, Assignments())
        return self.store.resolve(self.name).config.labels.get("version")


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    """Yield a node that has pulled version 1 of a tag, which has since moved to version 2."""
    registry = FakeRegistry()
    async with registry.serve(), image_store() as store:
        node = Node(registry, store)
        node.publish("1")
        assert await node.start_task() == "1"
        node.publish("2")
        yield node


async def test_only_a_swarm_service_without_a_pull_policy_follows_the_tag(node: Node) -> None:
    assert await node.start_task(labels={COMPOSE_MODE_LABEL: "true"}) == "1"
    assert await node.start_task("missing") == "1"
    assert await node.start_task("never") == "1"

    node.store.components.catalog.load_records()
    assert await node.start_task() == "2"
    node.publish("1")
    assert await node.start_task() == "1"


async def test_local_tag_wins_until_it_is_pulled_again(node: Node) -> None:
    reference = parse_reference(node.name)
    old = node.store.find(node.name)
    assert await node.start_task() == "2"
    node.store.tag(old, reference)
    assert await node.start_task() == "1"

    node.publish("1")
    await node.distribution.pull_quietly(reference)
    node.publish("3")
    assert await node.start_task() == "3"

    await load(node.store, archive([layer({"file": b"local"})], [node.name]))
    assert await node.start_task() is None


async def test_task_with_a_pinned_image_does_not_move_a_loaded_tag(node: Node) -> None:
    await load(node.store, archive([layer({"file": b"local"})], [node.name]))
    pinned = f"{node.name}@{node.registry.image('prod', [])['digest']}"

    await images.ensure_task_images(node.store, node.distribution, task(image=pinned), Assignments())

    assert node.store.find(pinned).id != node.store.find(node.name).id


async def test_local_image_is_used_if_the_registry_fails(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.registry.blobs.clear()
    assert await node.start_task() == "1"

    node.registry.outage_status = 403
    assert await node.start_task() == "1"

    monkeypatch.setattr(images, "TAG_CHECK_TIMEOUT", 0.05)
    node.registry.hangs = True
    assert await node.start_task() == "1"


@pytest.mark.parametrize(("policy", "is_replaced"), [("", True), ("missing", True), ("never", False)])
async def test_image_of_another_platform_is_replaced_if_the_registry_has_the_nodes(
    node: Node, policy: str, is_replaced: bool
) -> None:
    def publish(*architectures: str) -> None:
        entries = [
            node.registry.image("", [], architecture=each, Labels={"version": each})
            | {"platform": {"os": "linux", "architecture": each}}
            for each in architectures
        ]
        node.registry.manifest("prod", f"{OCI}index.v1+json", {"manifests": entries})

    native = host_platform().architecture
    publish("s390x")
    await node.distribution.pull_quietly(parse_reference(node.name), platform="linux/s390x")
    assert await node.start_task(policy) == "s390x"

    publish("s390x", native)
    await node.distribution.pull_quietly(parse_reference(node.name), platform="linux/s390x")
    assert await node.start_task(policy) == (native if is_replaced else "s390x")
