"""Tests that a primary with replicas cannot be deleted on its node alone, because a replica would bring the data back."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from aiohttp.test_utils import make_mocked_request
from msgspec.structs import replace

from common.errors import Conflict
from common.model import VolumePlacement, VolumePlacementSpec, VolumeState
from common.settings import DaemonSettings
from worker.api.volumes import routes
from worker.host.events import EventBus
from worker.volumes.local import LocalVolumeStore

PRIMARY = VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary="here", replicas=["other"])
REMOVAL = make_mocked_request("DELETE", "/volumes/data?force=1", match_info={"name": "data"})


async def serve(path: Path, placement: VolumePlacement) -> tuple[LocalVolumeStore, dict[str, Any]]:
    """Return the volumes `data` and `scratch`, and the handlers by name."""

    async def report_no_references(*_: object) -> bytes:
        return b"[]"

    events = EventBus()
    volumes = LocalVolumeStore(DaemonSettings(root=path, state=path), events)
    await volumes.load_and_recover()
    for name in ("data", "scratch"):
        await volumes.create(name)
    manager = cast(Any, SimpleNamespace(call_any=report_no_references))
    served = routes(events, volumes, manager, cast(Any, None), {"data": placement}.get, lambda: "here")
    return volumes, {route.handler.__name__: route.handler for route in served}


@pytest.mark.parametrize("placement", [PRIMARY, replace(PRIMARY, replicas=[], states={"other": VolumeState(epoch=1)})])
async def test_primary_with_replicas_is_kept(tmp_path: Path, placement: VolumePlacement) -> None:
    volumes, handlers = await serve(tmp_path, placement)
    with pytest.raises(Conflict, match="`shoal volume rm --cluster data`"):
        await handlers["remove"](REMOVAL)

    response = await handlers["prune"](make_mocked_request("POST", '/volumes/prune?filters={"all":["true"]}'))
    assert json.loads(response.body)["VolumesWithReplicas"] == ["data"]
    assert set(volumes.names()) == {"data"}


@pytest.mark.parametrize("fields", [{"replicas": []}, {"primary": "other"}, {"pending_removal": True}])
async def test_other_volumes_are_removed(tmp_path: Path, fields: dict[str, Any]) -> None:
    volumes, handlers = await serve(tmp_path, replace(PRIMARY, **fields))
    await handlers["remove"](REMOVAL)
    assert set(volumes.names()) == {"scratch"}
