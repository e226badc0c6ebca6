"""Tests the limits that keep a build from exhausting its node's disk and memory."""

import asyncio
from pathlib import Path

import pytest

from common.disk_settings import parse_build_memory
from common.errors import InvalidArgument, NoSpace, ShoalError, Unavailable
from common.model.container import Resources
from common.settings import DaemonSettings
from tests.harness import virtual_time
from worker.builder.memory_limit import limit_memory
from worker.builder.resource_guard import ResourceLevels, guard_resources, minimum_free_resources

MINIMUM = ResourceLevels(disk=1000, inodes=1000, memory=1000)
PLENTY = ResourceLevels(disk=5000, inodes=5000, memory=5000)


class Node:
    """Runs a guarded build that uses 10 units of one resource per second."""

    def __init__(self, free: ResourceLevels) -> None:
        self.free = free
        self.space_requests: list[int] = []

    def build(self, resource: str, seconds: int, minimum: ResourceLevels = MINIMUM) -> None:
        async def work(_: object) -> None:
            async with guard_resources(minimum, lambda: self.free, self.space_requests.append):
                for _ in range(seconds):
                    await asyncio.sleep(1)
                    self.free = self.free._replace(**{resource: getattr(self.free, resource) - 10})

        virtual_time.run(work)


@pytest.mark.parametrize(
    ("resource", "kind", "message"),
    [
        ("disk", NoSpace, r"less than 1000B of free disk space \(min-free-disk\)"),
        ("inodes", NoSpace, "fewer than 1000 free inodes"),
        ("memory", Unavailable, "less than 1000B of available memory"),
    ],
)
def test_build_is_canceled_at_the_minimum(resource: str, kind: type[ShoalError], message: str) -> None:
    node = Node(PLENTY._replace(**{resource: 1200}))
    with pytest.raises(kind, match=f"build canceled: node .* has {message}"):
        node.build(resource, 100)
    assert getattr(node.free, resource) == 990


def test_build_that_starts_below_the_minimum_may_use_a_tenth_of_the_rest() -> None:
    Node(PLENTY._replace(disk=500)).build("disk", 4)

    node = Node(PLENTY._replace(disk=500))
    with pytest.raises(NoSpace):
        node.build("disk", 50)
    assert node.free.disk == 440


def test_cache_is_evicted_once_before_the_disk_reaches_its_minimum() -> None:
    node = Node(PLENTY._replace(disk=2100))
    node.build("disk", 5)
    assert node.space_requests == []

    node.build("disk", 20)
    assert node.space_requests == [3000]


def test_settings_of_zero_disable_the_checks(tmp_path: Path) -> None:
    minimum = minimum_free_resources(DaemonSettings(root=tmp_path, min_free_disk="0", build_memory="0"))
    assert minimum == ResourceLevels(0, 0, 0)

    node = Node(PLENTY._replace(disk=100))
    node.build("disk", 10, minimum)
    assert node.free.disk == 0


async def test_timeout_inside_the_build_is_not_reported_as_a_shortage() -> None:
    with pytest.raises(TimeoutError, match="of a download"):
        async with guard_resources(MINIMUM, lambda: PLENTY, lambda _: None):
            raise TimeoutError("of a download")


@pytest.mark.parametrize(
    ("requested", "default", "confined", "limit"),
    [(0, 100, False, 100), (50, 100, True, 50), (200, 100, False, 200), (200, 100, True, 100), (200, 0, True, 200)],
)
def test_only_admins_exceed_the_default_memory_limit(requested: int, default: int, confined: bool, limit: int) -> None:
    assert limit_memory(Resources(memory=requested), default, confined=confined).memory == limit


@pytest.mark.parametrize("text", ["", "much", "101%", "-1g"])
def test_invalid_build_memory_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match=r"invalid build-memory .* the node's memory up to 100%"):
        parse_build_memory(text)
