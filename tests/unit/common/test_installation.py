"""Tests which daemon counts as the host's installed one."""

from pathlib import Path

import pytest

from common import installation
from common.errors import Unavailable
from common.model.compose_import import DOCKER_ENGINE
from common.settings import DaemonSettings
from worker.compose_import.engine import connect_engine


@pytest.mark.parametrize(
    ("config", "unit", "root", "expected"),
    [
        ("", "", "/var/lib/shoal", True),
        ("", "", "/srv/second", False),
        ('root = "/srv/disk/"', "", "/srv/disk", True),
        ('root = "/srv/disk"', "", "/var/lib/shoal", False),
        ("", "shoald.service", "/srv/drop-in", True),
        ("", "shoald-copy.service", "/srv/second", False),
        ("root = ", "", "/srv/second", False),
    ],
)
def test_installed_daemon_has_the_declared_root_or_runs_in_the_unit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config: str, unit: str, root: str, expected: bool
) -> None:
    monkeypatch.setattr(installation, "HOST_CONFIG_FILE", tmp_path / "shoald.toml")
    monkeypatch.setenv("SHOALD_UNIT", unit)
    installation.HOST_CONFIG_FILE.write_text(config)
    assert DaemonSettings(root=Path(root)).is_installed == expected


def test_installed_daemon_with_another_root_ignores_docker(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its first deploys would otherwise be refused next to Docker's projects of the same names."""
    monkeypatch.setenv("SHOALD_UNIT", "shoald.service")
    with pytest.raises(Unavailable, match="default --root"):
        connect_engine(DaemonSettings(root=Path("/srv/disk")), DOCKER_ENGINE)
