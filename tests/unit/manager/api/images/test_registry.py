"""Tests the manager's registry metadata API together with the control loops, including blob placement and garbage collection."""

from typing import Any

import msgspec
import pytest

from common.model import (
    ContainerSpec,
    PinnedImage,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Revision,
    Service,
    ServiceSpec,
    Stack,
    StackSpec,
    TaskSpec,
)
from common.model.registry import repository_object_id
from common.protocol import registry_api
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.registry_calls import (
    OCI,
    add_node,
    call_registry_api,
    fake_digest,
    make_blob,
    put_blob,
    put_manifest,
)


async def find_manifest(manager: Api, reference: str, repository: str = "app") -> registry_api.FoundManifest:
    request = registry_api.FindManifest(repository=repository, reference=reference)
    response: registry_api.FoundManifest = await call_registry_api(
        manager, registry_api.FIND_MANIFEST, request, registry_api.FoundManifest
    )
    return response


async def delete_reference(manager: Api, reference: str, *, is_blob: bool = False) -> registry_api.RegistryDeleteResult:
    request = registry_api.RegistryDeleteRequest(repository="app", reference=reference, blob=is_blob)
    response: registry_api.RegistryDeleteResult = await call_registry_api(
        manager, registry_api.DELETE, request, registry_api.RegistryDeleteResult
    )
    return response


def stored_content(manager: Api, name: str) -> RegistryContent:
    content = manager.store.view().get(RegistryContent, fake_digest(name))
    assert content is not None
    return content


async def test_manifest_requires_its_referenced_blobs_and_children(manager: Api) -> None:
    assert (await find_manifest(manager, "1")) == registry_api.FoundManifest(repository_exists=False)
    await put_blob(manager, "layer")
    missing = await put_manifest(manager, "image", "config", "layer", tags=["1"])
    assert missing.digests == [fake_digest("config")]
    assert (await find_manifest(manager, "1")) == registry_api.FoundManifest(repository_exists=True)
    await put_blob(manager, "config")
    assert not (await put_manifest(manager, "image", "config", "layer", tags=["1"])).digests
    assert (await put_manifest(manager, "index", children=[fake_digest("other")])).digests == [fake_digest("other")]
    assert not (await put_manifest(manager, "index", children=[fake_digest("image")])).digests
    manifest = (await find_manifest(manager, "1")).manifest
    assert manifest is not None
    assert (manifest.digest, manifest.media_type, manifest.size) == (fake_digest("image"), OCI, 20)


async def test_moving_a_tag_keeps_the_old_manifest(manager: Api) -> None:
    await put_manifest(manager, "one", tags=["1"])
    await put_manifest(manager, "two", tags=["1"])
    manifest = (await find_manifest(manager, "1")).manifest
    assert manifest is not None
    assert manifest.digest == fake_digest("two")
    assert (await find_manifest(manager, fake_digest("one"))).manifest is not None


async def test_deleting_manifest_removes_tags_and_referenced_blobs_are_protected(manager: Api) -> None:
    await put_blob(manager, "layer")
    await put_manifest(manager, "image", "layer", tags=["1"])
    assert (await delete_reference(manager, fake_digest("layer"), is_blob=True)).referenced_by == [fake_digest("image")]
    assert (await delete_reference(manager, "1")).done
    assert (await find_manifest(manager, fake_digest("image"))).manifest is not None
    await put_manifest(manager, "image", "layer", tags=["1"])
    assert (await delete_reference(manager, fake_digest("image"))).done
    assert (await find_manifest(manager, "1")).manifest is None
    assert (await delete_reference(manager, fake_digest("layer"), is_blob=True)).done
    assert not (await delete_reference(manager, fake_digest("layer"), is_blob=True)).done
    await manager.settle()
    assert not manager.store.view().count(RegistryContent)


async def test_pages_of_tags_are_in_lexical_order(manager: Api) -> None:
    for tag in ("b", "A", "a", "C"):
        await put_manifest(manager, "image", tags=[tag])

    async def page(**fields: Any) -> registry_api.RegistryNameList:
        response: registry_api.RegistryNameList = await call_registry_api(
            manager,
            registry_api.TAGS,
            registry_api.RegistryListRequest(repository="app", **fields),
            registry_api.RegistryNameList,
        )
        return response

    assert (await page()).names == ["A", "a", "b", "C"]
    assert await page(limit=2) == registry_api.RegistryNameList(names=["A", "a"], more=True)
    assert await page(limit=2, last="a") == registry_api.RegistryNameList(names=["b", "C"])
    assert await page(limit=0) == registry_api.RegistryNameList()
    assert await page(last="B") == registry_api.RegistryNameList(names=["b", "C"])


async def test_referrers_are_found_before_their_subject_exists(manager: Api) -> None:
    await put_manifest(manager, "signature", subject=fake_digest("image"))
    request = registry_api.FindReferrers(repository="app", subject=fake_digest("image"))
    response = await call_registry_api(manager, registry_api.REFERRERS, request, registry_api.Referrers)
    assert [(m.digest, m.artifact_type) for m in response.manifests] == [(fake_digest("signature"), "a/b")]
    request = msgspec.structs.replace(request, artifact_type="c/d")
    assert not (await call_registry_api(manager, registry_api.REFERRERS, request, registry_api.Referrers)).manifests


async def test_blob_has_two_replicas_and_is_re_replicated_after_node_loss(manager: Api) -> None:
    for id in (NODE, "b", "c"):
        await add_node(manager, id)
    await call_registry_api(manager, registry_api.CONFIGURE, registry_api.RegistryConfigRequest(replace_after=0))
    await put_blob(manager, "layer")
    await manager.settle()
    assigned = stored_content(manager, "layer").assigned_nodes
    assert len(assigned) == 2
    assert NODE in assigned
    other = next(id for id in assigned if id != NODE)
    replication_check = registry_api.CheckBlobReplication(digests=[fake_digest("layer")])
    assert (
        await call_registry_api(
            manager, registry_api.CHECK_REPLICATION, replication_check, registry_api.BlobReplicationStatus
        )
    ).waiting == [fake_digest("layer")]
    await call_registry_api(
        manager, registry_api.REPORT_HELD, registry_api.StoredBlobsReport(node_id=other, digests=[fake_digest("layer")])
    )
    await manager.settle()
    assert stored_content(manager, "layer").assigned_nodes == assigned
    assert not (
        await call_registry_api(
            manager, registry_api.CHECK_REPLICATION, replication_check, registry_api.BlobReplicationStatus
        )
    ).waiting

    await add_node(manager, other, "down")
    await manager.settle()
    # the down node's replica is not dropped yet
    assert sorted(stored_content(manager, "layer").assigned_nodes) == sorted([NODE, "b", "c"])
    third = ({"b", "c"} - {other}).pop()
    await call_registry_api(
        manager, registry_api.REPORT_HELD, registry_api.StoredBlobsReport(node_id=third, digests=[fake_digest("layer")])
    )
    await manager.settle()
    assert (
        stored_content(manager, "layer").assigned_nodes
        == sorted([NODE, third])
        == sorted(stored_content(manager, "layer").holders)
    )


async def test_briefly_down_node_keeps_its_replicas(manager: Api) -> None:
    for id in (NODE, "b", "c"):
        await add_node(manager, id)
    await put_blob(manager, "layer")
    await put_blob(manager, "layer", node="b")
    await manager.settle()
    await add_node(manager, "b", "down")
    await manager.settle()
    assert stored_content(manager, "layer").assigned_nodes == sorted([NODE, "b"])


async def test_replicas_are_added_when_nodes_join_or_the_setting_rises(manager: Api) -> None:
    await add_node(manager, NODE)
    await put_blob(manager, "layer")
    await manager.settle()
    assert stored_content(manager, "layer").assigned_nodes == [NODE]
    await add_node(manager, "b")
    await add_node(manager, "c")
    await manager.settle()
    assert len(stored_content(manager, "layer").assigned_nodes) == 2
    await call_registry_api(manager, registry_api.CONFIGURE, registry_api.RegistryConfigRequest(copies=3))
    await manager.settle()
    assert stored_content(manager, "layer").assigned_nodes == sorted([NODE, "b", "c"])
    assert (await manager.expect_error("POST", registry_api.CONFIGURE, registry_api.RegistryConfigRequest(copies=0)))[
        0
    ] == 400


async def test_gc_keeps_content_referenced_by_tags_indexes_and_services(manager: Api) -> None:
    for name in ("a", "b", "c", "idle"):
        await put_blob(manager, name)
    await put_manifest(manager, "child", "a")
    await put_manifest(manager, "index", children=[fake_digest("child")], tags=["1"])
    await put_manifest(manager, "pinned", "b")
    await put_manifest(manager, "loose", "c")
    await put_manifest(manager, "about", subject=fake_digest("index"))
    task = TaskSpec(container_spec=ContainerSpec(image=f"localhost:5000/app:1@{fake_digest('pinned')}"))
    await manager.store.commit([PutObject(Service(id="s", spec=ServiceSpec(name="s", task_template=task)))])
    result = await call_registry_api(
        manager,
        registry_api.COLLECT,
        registry_api.CollectGarbage(grace=3600, untagged=True),
        registry_api.GarbageCollectionResult,
    )
    assert result == registry_api.GarbageCollectionResult()
    result = await call_registry_api(
        manager,
        registry_api.COLLECT,
        registry_api.CollectGarbage(grace=0, untagged=True),
        registry_api.GarbageCollectionResult,
    )
    assert result == registry_api.GarbageCollectionResult(manifests=1, blobs=2, size=40)
    view = manager.store.view()
    remaining = {manifest.digest for manifest in view.all(RegistryManifest)}
    assert remaining == {fake_digest(name) for name in ("child", "index", "pinned", "about")}
    assert view.get(RegistryBlob, repository_object_id("app", fake_digest("idle"))) is None
    await manager.settle()
    assert manager.store.view().count(RegistryContent) == 6


async def test_gc_keeps_the_images_of_stack_revisions(manager: Api) -> None:
    await put_blob(manager, "layer")
    for name in ("resolved", "written", "loose"):
        await put_manifest(manager, name, "layer")
    project = {"services": {"web": {"image": "app"}, "db": {"image": f"app@{fake_digest('written')}"}}}
    old = Revision(number=1, project=project, images={"web": PinnedImage(digest=fake_digest("resolved"))})
    await manager.store.commit(
        [PutObject(Stack(id="s", spec=StackSpec(name="shop"), revisions=[old, Revision(number=2)]))]
    )
    request = registry_api.CollectGarbage(grace=0, untagged=True)
    await call_registry_api(manager, registry_api.COLLECT, request, registry_api.GarbageCollectionResult)
    remaining = {manifest.digest for manifest in manager.store.view().all(RegistryManifest)}
    assert remaining == {fake_digest("resolved"), fake_digest("written")}


async def test_pull_through_cache_registers_blobs_before_fetching_them(manager: Api) -> None:
    assert not (await put_manifest(manager, "image", "layer", tags=["1"], allow_missing=True)).digests
    response = await call_registry_api(
        manager,
        registry_api.FIND_BLOB,
        registry_api.FindBlob(repository="app", digest=fake_digest("layer")),
        registry_api.FoundBlob,
    )
    assert response.blob == make_blob("layer")
    assert manager.store.view().get(RegistryContent, fake_digest("layer")) is None


async def test_usage_counts_each_blob_once(manager: Api) -> None:
    await add_node(manager, NODE)
    await put_blob(manager, "layer")
    await call_registry_api(
        manager,
        registry_api.MOUNT,
        registry_api.MountBlob(repository="other", digest=fake_digest("layer"), source="app"),
    )
    await put_manifest(manager, "image", "layer", tags=["1"])
    await manager.settle()
    usage = await call_registry_api(
        manager, registry_api.USAGE, registry_api.RegistryMessage(), registry_api.RegistryUsage
    )
    assert (usage.size, usage.blobs, usage.unreferenced, usage.under_replicated) == (30, 2, 10, 0)
    assert [(r.name, r.tags, r.manifests, r.blobs, r.size) for r in usage.repositories] == [
        ("app", 1, 1, 1, 30),
        ("other", 0, 0, 1, 10),
    ]
    assert [(n.id, n.blobs, n.size) for n in usage.nodes] == [(NODE, 2, 30)]


@pytest.mark.parametrize("source", ["app", ""])
async def test_blob_is_mounted_only_from_a_repository_that_has_it(manager: Api, source: str) -> None:
    await put_blob(manager, "layer")
    request = registry_api.MountBlob(repository="new", digest=fake_digest("layer"), source=source)
    assert await call_registry_api(manager, registry_api.MOUNT, request) == msgspec.to_builtins(make_blob("layer"))
    request = registry_api.MountBlob(repository="new", digest=fake_digest("layer"), source="elsewhere")
    assert await call_registry_api(manager, registry_api.MOUNT, request) is None
    assert not manager.store.view().count(RegistryTag)
