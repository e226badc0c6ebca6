"""Tests how managers store backup targets and choose the node that runs a backup or restore."""

from typing import Any

import msgspec
from msgspec.structs import replace

from common.model import (
    BackupSchedule,
    BackupTarget,
    Node,
    NodeDescription,
    NodeSpec,
    VolumePlacement,
    VolumePlacementSpec,
)
from common.model.node import HostedRepository, NodeStatus
from common.protocol.backup_api import BACKUP_SITE_PATH, RESTORED_VOLUME_PATH, TARGETS_PATH
from manager.loops.backup_repositories import BackupRepositoryLoop
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api

OFFSITE = {"name": "offsite", "repository": "rest:http://me:hush@nas/", "environment": {"A": "hush"}, "key": "hush"}


async def test_target_credentials_are_encrypted_and_never_returned(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    assert await manager.get(TARGETS_PATH) == [
        {"Name": "offsite", "Repository": "rest:http://***@nas/", "Variables": ["A"]}
    ]
    (stored,) = manager.store.view().all(BackupTarget)
    assert "hush" not in str(stored)
    assert await manager.expect_error("POST", TARGETS_PATH, OFFSITE) == (
        409,
        "backup target offsite already exists: change it with `shoal volume target update`",
    )
    placement = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data", backup=BackupSchedule(to="offsite")))
    await manager.store.commit([PutObject(placement)])
    status, message = await manager.expect_error("DELETE", f"{TARGETS_PATH}/offsite", None)
    assert (status, "is in use by volumes (data)" in message) == (409, True)
    current = manager.store.view().get(VolumePlacement, "h")
    assert current is not None
    await manager.store.commit([PutObject(replace(current, spec=VolumePlacementSpec(name="data")))])
    assert await manager.call("DELETE", f"{TARGETS_PATH}/offsite") == (204, None)
    assert (await manager.expect_error("DELETE", f"{TARGETS_PATH}/offsite", None))[0] == 404


async def test_volume_that_is_being_removed_does_not_block_removing_its_target(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    spec = VolumePlacementSpec(name="data", backup=BackupSchedule(to="offsite"))
    await manager.store.commit([PutObject(VolumePlacement(id="h", spec=spec, pending_removal=True))])
    assert await manager.call("DELETE", f"{TARGETS_PATH}/offsite") == (204, None)


async def test_backup_runs_on_the_node_that_has_the_volume(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    local_node = manager.store.view().get(Node, NODE)
    assert local_node is not None
    others = [
        replace(
            local_node,
            id=id,
            version=type(local_node.version)(),
            description=replace(local_node.description, hostname=id, volumes=[*volumes]),
        )
        for id, volumes in (("n2", ("data", "twice")), ("n3", ("data", "twice")))
    ]
    plan = BackupSchedule(to="offsite")
    placement = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data", backup=plan), primary="n3")
    await manager.store.commit([*map(PutObject, others), PutObject(placement)])

    async def resolve_node_and_key(**fields: Any) -> tuple[str, str]:
        site = await manager.post(BACKUP_SITE_PATH, fields)
        node, target = site["place"], site["target"]
        return node and node["node_id"], target and target["key"]

    assert await resolve_node_and_key(volume="data", strict=True) == ("n3", "hush")
    assert await resolve_node_and_key(volume="data", node="n2", target="other") == ("n2", None)
    assert await resolve_node_and_key(volume="nowhere", target="offsite") == (None, "hush")
    status, message = await manager.expect_error("POST", BACKUP_SITE_PATH, {"volume": "twice", "strict": True})
    assert (status, "exists on multiple nodes (n2, n3): choose one with --on" in message) == (409, True)
    assert msgspec.json.encode(await manager.get("/shoal/v1/cluster/volumes")).count(b"hush") == 0


async def test_restore_changes_the_primary_only_if_the_old_primary_is_down(manager: Api) -> None:
    local_node = manager.store.view().get(Node, NODE)
    assert local_node is not None
    local_node = replace(local_node, status=NodeStatus(state="ready"))
    lost = replace(
        local_node,
        id="n2",
        version=type(local_node.version)(),
        description=replace(local_node.description, hostname="n2"),
    )
    placement = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data"), primary="n2")
    await manager.store.commit([PutObject(local_node), PutObject(lost), PutObject(placement)])
    status, message = await manager.expect_error("POST", RESTORED_VOLUME_PATH, {"volume": "data", "node_id": NODE})
    assert (status, "the primary of volume data is node n2: restore it on that node" in message) == (409, True)
    stored = manager.store.view().get(Node, "n2")
    assert stored is not None
    await manager.store.commit([PutObject(replace(stored, status=NodeStatus(state="down")))])
    status, message = await manager.expect_error("POST", BACKUP_SITE_PATH, {"volume": "data", "restored": "data"})
    assert (status, message) == (409, "node n2 is down: choose another node with --on")
    for _ in range(2):
        assert await manager.call("POST", RESTORED_VOLUME_PATH, {"volume": "data", "node_id": NODE}) == (204, None)
        after = manager.store.view().get(VolumePlacement, "h")
        assert after is not None
        assert (after.primary, after.epoch, [*after.states]) == (NODE, 2, ["n2"])


async def report_repository(manager: Api, id: str, state: str, digest: str) -> None:
    repositories = {"spare": HostedRepository(snapshots_digest=digest, size=1)}
    description = NodeDescription(hostname=id, backup_repositories=repositories)
    node = manager.store.view().get(Node, id) or Node(id=id, spec=NodeSpec(role="worker"))
    await manager.store.commit([PutObject(replace(node, description=description, status=NodeStatus(state=state)))])
    if changes := BackupRepositoryLoop().reconcile(manager.store.view(), ""):
        await manager.store.commit(changes)


async def test_failed_node_is_removed_only_if_its_backups_were_copied(manager: Api) -> None:
    await report_repository(manager, "n2", "down", "tuesday")
    await report_repository(manager, "n3", "ready", "monday")
    await manager.post(TARGETS_PATH, {"name": "spare", "repository": "nodes:n2,n3"})
    status, message = await manager.expect_error("DELETE", "/nodes/n2", None)
    assert (status, "available only on node n2" in message) == (409, True)

    for digest in ("tuesday", "wednesday"):
        await report_repository(manager, "n3", "ready", digest)
    assert await manager.call("DELETE", "/nodes/n2") == (200, None)
