"""Tests that a repeated `cluster recover` does not ignore a flag that differs from the first run's."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import Conflict
from common.protocol.cluster_recovery import RecoverRequest
from worker.storage.recovery import recovery


@pytest.mark.parametrize(("was_allowed", "mode"), [(True, "with"), (False, "without")])
async def test_repeated_rehearsal_needs_the_same_outbound_flag(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, was_allowed: bool, mode: str
) -> None:
    monkeypatch.setattr(recovery, "select_cluster_snapshot", Mock())
    monkeypatch.setattr(recovery, "backed_up_cluster_id", lambda _: "id")
    monkeypatch.setattr(recovery, "read_recovery_journal", lambda _: Mock(cluster_id="id"))
    backups = Mock(cluster_id=lambda: "id", is_rehearsal=lambda: True, blocks_outbound=lambda: not was_allowed)
    node = recovery.ClusterRecovery(AsyncMock(), backups, Mock(root=tmp_path), Mock(), Mock())
    report = AsyncMock()

    async def rehearse(*, allow_outbound: bool) -> None:
        request = RecoverRequest(repository="/nas", key="key", rehearse=True, allow_outbound=allow_outbound)
        await node.recover(request, Mock(), report)

    with pytest.raises(Conflict, match=f"{mode} --allow-outbound, which cannot be changed"):
        await rehearse(allow_outbound=not was_allowed)
    await rehearse(allow_outbound=was_allowed)
    assert "already recovered" in report.call_args.args[0]["status"]
