"""Tests that pruning never deletes the data of a project path, as in Docker Compose."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

from aiohttp.test_utils import make_mocked_request

from common.settings import DaemonSettings
from worker.api.access.preview_access import PreviewAccess
from worker.api.volumes import routes
from worker.host.events import EventBus
from worker.membership.manager_api import LocalManagerClient
from worker.volumes.local import LocalVolumeStore


async def test_prune_keeps_the_data_of_a_removed_stack(tmp_path: Path) -> None:
    async def report_no_references(*_: object) -> bytes:
        return b"[]"

    events = EventBus()
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), events)
    await volumes.load_and_recover()
    await volumes.create("shop_path.unused")
    for name in ("shop_path.postgres", "shop_data"):
        await volumes.create(name)
        Path(volumes.get(name).mountpoint, "content").write_text("rows")
    manager = cast(LocalManagerClient, SimpleNamespace(call_any=report_no_references))
    previews = cast(PreviewAccess, SimpleNamespace())

    prune = next(
        route.handler
        for route in routes(events, volumes, manager, previews, {}.get, str)
        if route.path == "/volumes/prune"
    )
    await prune(make_mocked_request("POST", '/volumes/prune?filters={"all":["true"]}'))
    assert set(volumes.names()) == {"shop_path.postgres"}
