"""Tests how managers store backup targets and choose the node that runs a backup or restore."""

from typing import Any

import msgspec
from msgspec.structs import replace

from common.model import BackupSchedule, BackupTarget, Node, VolumePlacement, VolumePlacementSpec
from common.model.node import NodeStatus
from common.protocol.backup_api import BACKUP_SITE_PATH, RESTORED_VOLUME_PATH, TARGETS_PATH
from manager.store.base import Put
from tests.unit.manager.api.api import NODE, Api

OFFSITE = {"name": "offsite", "repository": "rest:http://me:hush@nas/", "environment": {"A": "hush"}, "key": "hush"}


async def test_target_credentials_are_encrypted_and_never_returned(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    assert await manager.get(TARGETS_PATH) == [
        {"Name": "offsite", "Repository": "rest:http://***@nas/", "Variables": ["A"]}
    ]
    (stored,) = manager.store.view().all(BackupTarget)
    assert "hush" not in str(stored)
    assert await manager.refused("POST", TARGETS_PATH, OFFSITE) == (
        409,
        "backup target offsite already exists: remove it first or choose another name",
    )
    home = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data", backup=BackupSchedule(to="offsite")))
    await manager.store.commit([Put(home)])
    status, said = await manager.refused("DELETE", f"{TARGETS_PATH}/offsite", None)
    assert (status, "is in use by volumes (data)" in said) == (409, True)
    found = manager.store.view().get(VolumePlacement, "h")
    assert found is not None
    await manager.store.commit([Put(replace(found, spec=VolumePlacementSpec(name="data")))])
    assert await manager.call("DELETE", f"{TARGETS_PATH}/offsite") == (204, None)
    assert (await manager.refused("DELETE", f"{TARGETS_PATH}/offsite", None))[0] == 404


async def test_backup_runs_on_the_node_that_has_the_volume(manager: Api) -> None:
    await manager.post(TARGETS_PATH, OFFSITE)
    own = manager.store.view().get(Node, NODE)
    assert own is not None
    others = [
        replace(
            own,
            id=id,
            version=type(own.version)(),
            description=replace(own.description, hostname=id, volumes=[*volumes]),
        )
        for id, volumes in (("n2", ("data", "twice")), ("n3", ("data", "twice")))
    ]
    plan = BackupSchedule(to="offsite")
    home = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data", backup=plan), primary="n3")
    await manager.store.commit([*map(Put, others), Put(home)])

    async def resolve_node_and_key(**work: Any) -> tuple[str, str]:
        found = await manager.post(BACKUP_SITE_PATH, work)
        place, target = found["place"], found["target"]
        return place and place["node_id"], target and target["key"]

    assert await resolve_node_and_key(volume="data", strict=True) == ("n3", "hush")
    assert await resolve_node_and_key(volume="data", node="n2", target="other") == ("n2", None)
    assert await resolve_node_and_key(volume="nowhere", target="offsite") == (None, "hush")
    status, said = await manager.refused("POST", BACKUP_SITE_PATH, {"volume": "twice", "strict": True})
    assert (status, "exists on multiple nodes (n2, n3): choose one with --on" in said) == (409, True)
    assert msgspec.json.encode(await manager.get("/shoal/v1/cluster/volumes")).count(b"hush") == 0


async def test_restore_changes_the_primary_only_if_the_old_primary_is_down(manager: Api) -> None:
    own = manager.store.view().get(Node, NODE)
    assert own is not None
    own = replace(own, status=NodeStatus(state="ready"))
    lost = replace(own, id="n2", version=type(own.version)(), description=replace(own.description, hostname="n2"))
    home = VolumePlacement(id="h", spec=VolumePlacementSpec(name="data"), primary="n2")
    await manager.store.commit([Put(own), Put(lost), Put(home)])
    status, said = await manager.refused("POST", RESTORED_VOLUME_PATH, {"volume": "data", "node_id": NODE})
    assert (status, "the primary of volume data is node n2: restore it on that node" in said) == (409, True)
    found = manager.store.view().get(Node, "n2")
    assert found is not None
    await manager.store.commit([Put(replace(found, status=NodeStatus(state="down")))])
    status, said = await manager.refused("POST", BACKUP_SITE_PATH, {"volume": "data", "restored": "data"})
    assert (status, said) == (409, "node n2 is down: choose another node with --on")
    for _ in range(2):
        assert await manager.call("POST", RESTORED_VOLUME_PATH, {"volume": "data", "node_id": NODE}) == (204, None)
        after = manager.store.view().get(VolumePlacement, "h")
        assert after is not None
        assert (after.primary, after.epoch, [*after.states]) == (NODE, 2, ["n2"])
