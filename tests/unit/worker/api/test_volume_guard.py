"""Tests which volumes a standalone container is allowed to mount, with and without a manager."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.errors import Conflict, Forbidden, Unavailable
from common.model import VolumePlacement, VolumePlacementSpec
from worker.api.containers.volume_guard import RemoteVolumeGuard
from worker.engine.container.record import MountPoint

DATA = MountPoint(type="volume", name="shop_data", destination="/data")
NO_ANSWERS = [Unavailable("no manager"), Forbidden("an earlier release"), TimeoutError()]


def make_guard(call: AsyncMock, primary: str = "", *, is_standalone: bool = False) -> RemoteVolumeGuard:
    placement = VolumePlacement(id="p", spec=VolumePlacementSpec(name=DATA.name), primary=primary) if primary else None
    membership = SimpleNamespace(node_id="here", is_standalone=is_standalone)
    return RemoteVolumeGuard(membership, SimpleNamespace(call_any=call), lambda name: placement)


async def test_volume_on_another_node_is_refused() -> None:
    guard = make_guard(AsyncMock(return_value=b'[{"name": "shop_data", "node_name": "worker1"}]'))
    with pytest.raises(Conflict, match=r"shop_data, because its data is on node worker1: .*`shoal compose run"):
        await guard.check_mounts([DATA])


async def test_manager_overrules_an_outdated_placement() -> None:
    assert await make_guard(AsyncMock(return_value=b"[]"), "other").check_mounts([DATA]) == []


async def test_manager_is_asked_only_about_named_volumes_that_may_be_elsewhere() -> None:
    call = AsyncMock()
    anonymous = MountPoint(type="volume", name="1234", destination="/cache", anonymous=True)
    assert await make_guard(call).check_mounts([anonymous, MountPoint(type="bind", destination="/etc")]) == []
    assert await make_guard(call, "here").check_mounts([DATA]) == []
    assert await make_guard(call, is_standalone=True).check_mounts([DATA]) == []
    call.assert_not_called()


@pytest.mark.parametrize("error", NO_ANSWERS)
async def test_last_assignments_decide_without_a_manager(error: Exception) -> None:
    call = AsyncMock(side_effect=error)
    with pytest.raises(Conflict, match="is on node other"):
        await make_guard(call, "other").check_mounts([DATA])

    (warning,) = await make_guard(call).check_mounts([DATA])
    assert "no manager could confirm" in warning
