"""Tests which running daemons this release refuses to replace."""

import json
from pathlib import Path

import pytest

from common.errors import Conflict
from common.settings import DaemonSettings
from shoal.directory_lock import ROOT_MODE, lock_directory
from shoal.live_upgrade import check_live_upgrade


def stored_node(root: Path, version: str | None) -> DaemonSettings:
    (root / "swarm").mkdir()
    if version:
        (root / "format.json").write_text(json.dumps({"shoal": version}))
    return DaemonSettings(root=root, state=root / "state")


@pytest.mark.parametrize("version", [None, "0.1.0", "0.7.0", "0.8.0.dev0"])
def test_unsupported_release_is_refused_only_while_it_runs(tmp_path: Path, version: str | None) -> None:
    settings = stored_node(tmp_path, version)
    with lock_directory("root", tmp_path, ROOT_MODE), pytest.raises(Conflict, match="one minor version at a time"):
        check_live_upgrade(settings)
    check_live_upgrade(settings)


@pytest.mark.parametrize("version", ["0.8.0", "0.9.0.dev1", "0.10.0", "1.0.0"])
def test_supported_release_is_replaced_while_it_runs(tmp_path: Path, version: str) -> None:
    with lock_directory("root", tmp_path, ROOT_MODE):
        check_live_upgrade(stored_node(tmp_path, version))
