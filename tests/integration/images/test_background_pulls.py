"""Tests the pulls that precede a task, for a failover or an import, with a real image store and registry client."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import NodeDescription, TaskState, Version
from common.model.image_collection import ImageCollectionState
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from tests.harness.image_store import image_store, load
from tests.harness.images import archive, layer
from tests.harness.registry import FakeRegistry
from tests.harness.tasks import task
from worker.agent.images.standby_images import StandbyImages
from worker.api.images.image_presence import has_image
from worker.compose_import.images import check_image_name_free, prefetch_image, take_image
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore


@asynccontextmanager
async def empty_node(data: bytes = b"data") -> AsyncIterator[tuple[LocalImageStore, RegistryOperations, str]]:
    """Yield a node's store and registry client, and the pinned name of an image that only a registry has."""
    registry = FakeRegistry()
    digest = registry.image("1", [layer({"file": data})])["digest"]
    async with registry.serve() as host, image_store() as store:
        settings = DaemonSettings(root=Path("/nowhere"), insecure_registries=[host])
        yield store, RegistryOperations(settings, store), f"{host}/db:1@{digest}"


async def test_standby_image_gives_way_on_a_full_disk_unless_a_task_needs_it() -> None:
    async with empty_node() as (store, distribution, image):
        spare_bytes = 10
        standby = StandbyImages(store, distribution, list, lambda: spare_bytes)
        writer = replace(task(image=image), service_id="db")
        assignments = Assignments(standby={"shop": [writer]})
        standby.set_desired(assignments, confirmed=True)
        assert standby.describe(NodeDescription()).standby_pulls == ["db"]
        await standby.pull_missing()
        assert "cannot spare" in standby.describe(NodeDescription()).standby_errors["db"]
        assert not has_image(store, image)

        spare_bytes = 1 << 20
        await standby.pull_missing()
        assert standby.describe(NodeDescription()) == NodeDescription(standby_versions={})
        for tasks in ({writer.id: writer}, {}):
            standby.set_desired(replace(assignments, tasks=tasks), confirmed=True)
            await standby.reclaim_space(0)
            assert has_image(store, image) == bool(tasks)


async def test_image_that_a_drain_awaits_is_confirmed_and_does_not_give_way() -> None:
    async with empty_node() as (store, distribution, image):
        standby = StandbyImages(store, distribution, list, lambda: 10)
        awaited = replace(
            task(image=image), service_id="web", desired_state=TaskState.READY, spec_version=Version(index=3)
        )
        standby.set_desired(Assignments(standby={"shop": [awaited]}), confirmed=True)
        assert standby.describe(NodeDescription()).standby_versions == {}

        await standby.pull_missing()
        await standby.reclaim_space(0)
        assert has_image(store, image)
        assert standby.describe(NodeDescription()).standby_versions == {"web": 3}

        standby.set_desired(Assignments(standby={}), confirmed=True)
        assert standby.describe(NodeDescription()).standby_versions == {}


MIB = 1 << 20


@pytest.mark.parametrize(
    ("above_reserve", "other_downloads", "fits"),
    [
        (5 * MIB, 0, True),
        (5 * MIB // 2, 0, True),
        (3 * MIB // 2, 0, False),
        (5 * MIB, 4 * MIB, False),
        (-MIB, 0, False),
    ],
)
async def test_image_for_a_move_is_pulled_if_it_fits_above_the_reserve(
    above_reserve: int, other_downloads: int, fits: bool
) -> None:
    async with empty_node(random.Random(0).randbytes(MIB)) as (store, distribution, image):
        space = store.components.download_space
        space.measure = lambda: above_reserve - stored_bytes(store)
        standby = StandbyImages(store, distribution, list, lambda: 0)
        awaited = replace(task(image=image), service_id="db", desired_state=TaskState.READY)
        standby.set_desired(Assignments(standby={"shop": [awaited]}), confirmed=True)
        with space.claim(other_downloads):
            await standby.pull_missing()

        assert has_image(store, image) == fits
        assert ("cannot spare" in standby.describe(NodeDescription()).standby_errors.get("db", "")) != fits
        assert space.measure() >= min(above_reserve, 0) - 4096, "only the manifest and the config may exceed it"
        assert space.claimed_bytes == 0


def stored_bytes(store: LocalImageStore) -> int:
    return sum(path.stat().st_size for path in store.components.layout.root.rglob("*") if path.is_file())


@pytest.mark.parametrize(("above_reserve", "deferred"), [(MIB, ["db"]), (10, [])])
async def test_image_for_a_failover_is_deferred_only_if_a_move_could_pull_it(
    above_reserve: int, deferred: list[str]
) -> None:
    async with empty_node() as (store, distribution, image):
        store.components.download_space.measure = lambda: above_reserve
        standby = StandbyImages(store, distribution, list, lambda: 0)
        writer = replace(task(image=image), service_id="db")
        standby.set_desired(Assignments(standby={"shop": [writer]}), confirmed=True)
        await standby.pull_missing()
        description = standby.describe(NodeDescription())
        assert ([*description.standby_errors], description.standby_deferred) == (["db"], deferred)


@pytest.mark.parametrize("origin", ["built here", "pulled by a user"])
async def test_full_disk_spares_a_standby_image_that_no_task_has_pulled(origin: str) -> None:
    async with empty_node() as (store, distribution, image):
        if origin == "built here":  # by a deploy, so it is collectible, but no registry has it
            image = "db:local"
            [built] = await load(store, archive([layer({"file": b"local"})], [image]))
            store.components.catalog.set_collection_state(built.id, ImageCollectionState())
        standby = StandbyImages(store, distribution, list, lambda: 1 << 20)
        standby.set_desired(Assignments(standby={"shop": [task(image=image)]}), confirmed=True)
        if origin == "pulled by a user":
            await standby.pull_missing()
            stored = store.find(image)
            stored.record = replace(stored.record, collection=None)

        await standby.reclaim_space(0)
        assert has_image(store, image)


async def test_import_pulls_an_image_that_docker_exports_without_layers() -> None:
    async def save_image(_id: str) -> AsyncIterator[bytes]:
        config = b'{"os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' % (b"1" * 64)
        yield layer({"manifest.json": b'[{"Config": "config", "Layers": ["missing"]}]', "config": config})

    engine: Any = SimpleNamespace(name="Docker", save_image=save_image)
    id = f"sha256:{'0' * 64}"
    async with empty_node() as (store, distribution, image):
        with pytest.raises(Conflict, match="build it again"):  # the tag may have moved, so it is not pulled
            await take_image(store, distribution, engine, image.partition("@")[0], id)
        await take_image(store, distribution, engine, image, id)
        assert has_image(store, image)


async def test_import_plan_refuses_a_name_that_belongs_to_another_image() -> None:
    async def inspect_image(_path: str) -> dict[str, Any]:
        return {"RootFS": {"Layers": layers}}

    engine: Any = SimpleNamespace(get=inspect_image)
    id = f"sha256:{'0' * 64}"
    async with empty_node() as (store, distribution, image):
        name = image.partition("@")[0]
        await prefetch_image(store, distribution, name)
        layers = [*store.find(name).config.rootfs.diff_ids]
        await check_image_name_free(store, engine, name, id)

        layers.append(id)
        with pytest.raises(Conflict, match="shoal image rm"):
            await check_image_name_free(store, engine, name, id)
