"""`shoal up` reports earlier backups of a new volume, and a standalone node's missing targets."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from cli.api.errors import ApiError
from cli.stack.deployed.backup_notes import find_backup_notes
from cli.stack.deployed.node import DeployTargetNode

SNAPSHOT = {"Volume": "shop_data", "Time": "2026-05-01T12:00:00.5Z", "Tags": []}


def find_notes(
    target: str = "offsite", *, exists: bool = False, trust_root: str = "", snapshot: Any = SNAPSHOT
) -> list[str]:
    responses = {
        "/info": {"Swarm": {"Cluster": {"TLSInfo": {"TrustRoot": trust_root}}}},
        "/shoal/v1/volumes/targets": [{"Name": "offsite", "Repository": "/backups"}],
        "/shoal/v1/cluster/volumes": [{"Name": "shop_data"}] if exists else [],
        "/volumes": {"Volumes": None},
    }

    def list_snapshots(path: str, body: object) -> list[Any]:
        if isinstance(snapshot, ApiError):
            raise snapshot
        return [snapshot]

    node = DeployTargetNode(cast(Any, SimpleNamespace(get=responses.get, post=list_snapshots)))
    return find_backup_notes(node, "shop", {"data": {"x-shoal": {"backup": {"to": target}}}, "cache": {}})


def test_new_volume_with_earlier_backups_is_reported() -> None:
    [note] = find_notes()
    assert "from 2026-05-01T12:00:00Z" in note
    assert "shoal volume restore shop_data --from offsite --in-place" in note


@pytest.mark.parametrize("options", [{"exists": True}, {"snapshot": {**SNAPSHOT, "Tags": ["empty"]}}])
def test_existing_volume_or_empty_backup_is_not_reported(options: dict[str, Any]) -> None:
    assert find_notes(**options) == []


def test_unreachable_target_does_not_stop_the_deployment() -> None:
    [note] = find_notes(snapshot=ApiError(503, "connection refused"))
    assert "connection refused" in note


def test_missing_target_is_reported_only_on_a_standalone_node() -> None:
    assert "backup target ofsite does not exist" in find_notes("ofsite")[0]
    assert find_notes("ofsite", trust_root="certificate") == []
