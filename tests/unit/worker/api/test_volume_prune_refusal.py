"""Tests pruning on a node whose managers refuse to report volume references."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from aiohttp.test_utils import make_mocked_request

from common.compose.names import STACK_LABEL
from common.errors import Forbidden, NotFound, ShoalError, Unavailable
from common.settings import DaemonSettings
from worker.api.access.preview_access import PreviewAccess
from worker.api.volumes import routes
from worker.host.events import EventBus
from worker.membership.manager_api import LocalManagerClient
from worker.volumes.local import LocalVolumeStore


@pytest.mark.parametrize("error", [NotFound, Forbidden])
async def test_prune_deletes_nothing_if_the_manager_refuses(tmp_path: Path, error: type[ShoalError]) -> None:
    async def reject(*_: object) -> bytes:
        raise error("the node was removed")

    events = EventBus()
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), events)
    await volumes.load_and_recover()
    await volumes.create("unused")
    await volumes.create("shop_data", labels={STACK_LABEL: "shop"})
    await volumes.create("primary")
    volumes.record_epoch("primary", 1)
    manager = cast(LocalManagerClient, SimpleNamespace(call_any=reject))
    previews = cast(PreviewAccess, SimpleNamespace())

    prune = next(
        route.handler
        for route in routes(events, volumes, manager, previews, {}.get, str)
        if route.path == "/volumes/prune"
    )
    with pytest.raises(Unavailable, match=r"no volume was pruned.*the node was removed"):
        await prune(make_mocked_request("POST", '/volumes/prune?filters={"all":["true"]}'))
    assert set(volumes.names()) == {"unused", "shop_data", "primary"}
