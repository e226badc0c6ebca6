"""Tests how a node carries out cluster-wide volume removal requests."""

import asyncio
from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import anonymous_volume_pattern
from common.errors import Conflict, NotFound
from common.model import NodeDescription, Volume, VolumeSpec
from common.protocol.wire import Assignments
from common.specs.anonymous_volumes import service_anonymous_volume_pattern
from tests.harness.wait import eventually
from worker.agent.volumes import volume_removal
from worker.agent.volumes.volume_removal import VolumeRemover
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.volumes.base import ANONYMOUS_LABEL, VolumeInfo

STACK_LABELS = {"com.docker.stack.namespace": "shop"}


def request_removals(remover: VolumeRemover, requests: dict[str, Volume]) -> None:
    remover.set_desired(Assignments(volumes=requests), confirmed=True)


class FakeVolumes:
    """An in-memory volume store. Volumes named in `used` cannot be removed."""

    def __init__(self, *volumes: VolumeInfo) -> None:
        self.volumes = {volume.name: volume for volume in volumes}
        self.used: set[str] = set()

    def list(self) -> list[VolumeInfo]:
        return [*self.volumes.values()]

    def get(self, name: str) -> VolumeInfo:
        if name not in self.volumes:
            raise NotFound(f"no such volume: {name}")
        return self.volumes[name]

    async def remove(self, name: str) -> None:
        if name in self.used:
            raise Conflict("volume is in use")
        del self.volumes[name]

    async def update_labels(self, name: str, changes: dict[str, str]) -> None:
        self.volumes[name] = replace(self.volumes[name], labels={**self.volumes[name].labels, **changes})


def volume(name: str, labels: dict[str, str] | None = None, created: str = "2026-01-01T00:00:00Z") -> VolumeInfo:
    return VolumeInfo(name=name, labels=labels or STACK_LABELS, created_at=created)


def test_node_reports_its_volumes_and_their_stacks() -> None:
    store: Any = FakeVolumes(
        volume("shop_a"), volume("shop_b"), volume("x", {"com.docker.stack.namespace": "blog"}), volume("y", {"a": "b"})
    )
    remover, listing = VolumeRemover(store, lambda: "node"), store.list()
    store.list = lambda: listing
    for _ in range(2):
        assert remover.describe(NodeDescription()).volume_stacks == ["blog", "shop"]
        assert remover.describe(NodeDescription()).volumes == ["shop_a", "shop_b", "x", "y"]
        listing.clear()  # the result is cached by list identity


def test_oversized_volume_list_is_not_reported() -> None:
    store: Any = FakeVolumes(*(volume(f"{number:0250}") for number in range(900)))
    assert VolumeRemover(store, lambda: "node").describe(NodeDescription()).volumes is None
    assert VolumeRemover(store, lambda: "node").describe(NodeDescription()).volume_fingerprints is None


async def test_one_request_removes_all_older_anonymous_volumes_of_a_stack() -> None:
    anonymous, later = STACK_LABELS | {ANONYMOUS_LABEL: ""}, "2026-01-02T00:00:01Z"
    store: Any = FakeVolumes(
        volume("a1", anonymous), volume("b2", anonymous), volume("c3", anonymous, later), volume("shop_data")
    )
    remover = VolumeRemover(store, lambda: "node")
    runner = asyncio.create_task(remover.run())
    spec = VolumeSpec(name=anonymous_volume_pattern("shop"), labels=STACK_LABELS)
    request_removals(remover, {"all": Volume(id="all", created_at=datetime(2026, 1, 2, tzinfo=UTC), spec=spec)})
    await eventually(lambda: remover.completed_ids == ("all",))
    assert set(store.volumes) == {"c3", "shop_data"}
    runner.cancel()


async def test_request_never_removes_a_volume_that_a_standalone_container_mounted() -> None:
    store: Any = FakeVolumes(volume("data"))

    async def process_after_restart(day: int) -> bool:
        remover = VolumeRemover(store, lambda: "node", store.used.__contains__)
        request = Volume(id="id", created_at=datetime(2026, 1, day, tzinfo=UTC), spec=VolumeSpec(name="data"))
        request_removals(remover, {"id": request})
        return await remover.process_requests()

    store.used.add("data")
    assert await process_after_restart(day=2)

    store.used.clear()  # the container is being recreated
    assert await process_after_restart(day=2)
    assert "data" in store.volumes

    assert await process_after_restart(day=3)
    assert "data" not in store.volumes


async def test_request_for_a_service_keeps_the_anonymous_volumes_of_others() -> None:
    anonymous = STACK_LABELS | {ANONYMOUS_LABEL: ""}
    store: Any = FakeVolumes(
        *(volume(name, anonymous | {SERVICE_NAME_LABEL: f"shop_{name}"}) for name in ("web", "db"))
    )
    remover = VolumeRemover(store, lambda: "node")
    spec = VolumeSpec(name=service_anonymous_volume_pattern("shop_web"), labels=STACK_LABELS)
    request_removals(remover, {"web": Volume(id="web", created_at=datetime(2026, 1, 2, tzinfo=UTC), spec=spec)})
    assert await remover.process_requests()
    assert set(store.volumes) == {"db"}


async def test_request_without_a_stack_matches_by_name_alone() -> None:
    store: Any = FakeVolumes(volume("shop_data"), volume("shop_other"))
    remover = VolumeRemover(store, lambda: "node")
    runner = asyncio.create_task(remover.run())
    request_removals(
        remover,
        {"one": Volume(id="one", created_at=datetime(2026, 1, 2, tzinfo=UTC), spec=VolumeSpec(name="shop_data"))},
    )
    await eventually(lambda: remover.completed_ids == ("one",))
    assert set(store.volumes) == {"shop_other"}
    runner.cancel()


async def test_volume_removal_is_retried_until_the_volume_is_unused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_removal, "RETRY_DELAY", 0.01)
    later = "2026-01-02T00:00:01Z"
    store: Any = FakeVolumes(volume("free"), volume("used"), volume("other", {"a": "b"}), volume("new", created=later))
    store.used.add("used")
    at = datetime(2026, 1, 2, tzinfo=UTC)
    requests = {
        name: Volume(id=name, created_at=at, spec=VolumeSpec(name=name, labels=STACK_LABELS))
        for name in ("free", "used", "other", "new", "never")
    }
    remover = VolumeRemover(store, lambda: "node")
    runner = asyncio.create_task(remover.run())
    request_removals(remover, requests)
    await eventually(lambda: set(remover.completed_ids) == {"free", "other", "new", "never"})
    assert set(store.volumes) == {"used", "other", "new"}, (
        "volumes of another stack, and those created after the request, must be kept"
    )
    store.used.clear()
    await eventually(lambda: "used" in remover.completed_ids)
    request_removals(remover, {})
    await eventually(lambda: remover.completed_ids == ())
    runner.cancel()
