"""Tests what a user sees of a backup whose hook fails."""

from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from common.auth.value_redaction import StackValues
from common.errors import Unavailable
from common.protocol.backup_api import BackupSite
from worker.api.backups.backups import BackupRequest
from worker.api.tunnel.remote_backups import BackupRouter
from worker.storage.backups.repository import ProgressMessages

FAILURE = "pre_copy hook 'dump -p {0}' in container shop_db.1 exited with status 1: wrong password {0}"


def create_router(messages: ProgressMessages, values: bytes | Exception) -> BackupRouter:
    manager = Mock(call=AsyncMock(side_effect=[msgspec.json.encode(BackupSite()), values, values]))
    return BackupRouter(Mock(back_up=lambda _: messages), Mock(), manager, Mock(), lambda: "node", Mock())


@pytest.mark.parametrize(
    ("values", "shown"),
    [
        (msgspec.json.encode({"shop": StackValues(["stored-value"])}), FAILURE.format("***")),
        (Unavailable("no manager"), "pre_copy hook in container shop_db.1 exited with status 1: [output omitted]"),
    ],
    ids=["manager", "worker"],
)
async def test_failed_hook_shows_no_stored_value(values: bytes | Exception, shown: str) -> None:
    def report(text: str) -> dict[str, Any]:
        return {"error": text, "errorDetail": {"message": text}}

    async def fail() -> ProgressMessages:
        yield {"status": "Preparing"}
        yield report(FAILURE.format("stored-value"))  # as another node does
        raise Unavailable(FAILURE.format("stored-value"))

    messages = create_router(fail(), values).back_up(BackupRequest(volume="shop_data"))
    assert await anext(messages) == {"status": "Preparing"}
    assert await anext(messages) == report(shown)
    with pytest.raises(Unavailable) as raised:
        await anext(messages)
    assert raised.value.message == shown
