"""Tests that a recovery rehearsal does not mount the real cluster's shared storage."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from common.errors import Forbidden
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.volumes import local
from worker.volumes.local import LocalVolumeStore

NFS = {"type": "nfs", "device": ":/export", "o": "addr=nas.invalid"}
CIFS = {"type": "cifs", "device": "//nas.invalid/share"}


@pytest.fixture
def mount(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    mock = AsyncMock()
    monkeypatch.setattr(local, "mount_volume", mock)
    return mock


async def acquire(root: Path, options: dict[str, str], *, is_blocked: bool) -> None:
    volumes = LocalVolumeStore(DaemonSettings(root=root), EventBus(), lambda: is_blocked)
    await volumes.load_and_recover()
    await volumes.create("data", options=options)
    await volumes.acquire("data", "container")


@pytest.mark.parametrize("options", [NFS, CIFS])
async def test_network_file_system_is_refused(tmp_path: Path, mount: AsyncMock, options: dict[str, str]) -> None:
    with pytest.raises(Forbidden, match="--allow-outbound"):
        await acquire(tmp_path, options, is_blocked=True)
    mount.assert_not_awaited()


@pytest.mark.parametrize(
    ("options", "is_blocked"),
    [
        (NFS, False),
        ({"type": "tmpfs", "device": "tmpfs"}, True),
        ({"type": "none", "device": "/srv", "o": "bind"}, True),
    ],
)
async def test_other_volumes_are_mounted(
    tmp_path: Path, mount: AsyncMock, options: dict[str, str], is_blocked: bool
) -> None:
    await acquire(tmp_path, options, is_blocked=is_blocked)
    mount.assert_awaited_once()
