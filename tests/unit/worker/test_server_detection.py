"""Tests which machines get no automatic `localhost` routes."""

from pathlib import Path

import pytest

from worker.host.server_detection import is_server


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        pytest.param("opt/shoal/releases usr/share/xsessions", True, id="installed over SSH"),
        pytest.param("run/systemd/system", True, id="installed manually"),
        pytest.param("run/systemd/system usr/share/wayland-sessions", False, id="desktop"),
        pytest.param("run/systemd/system opt/shoal/releases mnt/lima-cidata", False, id="Lima"),
        pytest.param("run/systemd/system run/WSL", False, id="WSL"),
        pytest.param("", False, id="container"),
    ],
)
def test_only_machines_without_a_browser_are_servers(tmp_path: Path, paths: str, expected: bool) -> None:
    for path in paths.split():
        (tmp_path / path).mkdir(parents=True)
    assert is_server(tmp_path) == expected
