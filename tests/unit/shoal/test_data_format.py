"""Tests the format version of the root directory: older data is adopted and newer data is left untouched."""

import json
from pathlib import Path

import pytest

from common.errors import Conflict
from common.version import VERSION
from shoal import data_format


def test_new_root_directory_gets_a_format_file(tmp_path: Path) -> None:
    data_format.check_data_format(tmp_path)
    assert json.loads((tmp_path / "format.json").read_text()) == {
        "format": data_format.FORMAT_VERSION,
        "shoal": VERSION,
    }


@pytest.mark.parametrize("stamp", [None, "", '{"format": 1, "shoal": "0.1.0"}'])
def test_older_data_is_adopted(tmp_path: Path, stamp: str | None) -> None:
    (tmp_path / "swarm").mkdir()
    if stamp is not None:
        (tmp_path / "format.json").write_text(stamp)
    data_format.check_data_format(tmp_path)
    assert json.loads((tmp_path / "format.json").read_text())["shoal"] == VERSION


def test_newer_data_is_refused_and_left_as_it_is(tmp_path: Path) -> None:
    path = tmp_path / "format.json"
    path.write_text('{"format": 99, "shoal": "7.0.0", "more": 1}')
    with pytest.raises(Conflict, match=r"was written by Shoal 7\.0\.0.*Nothing was changed: install Shoal 7\.0\.0"):
        data_format.check_data_format(tmp_path)
    assert json.loads(path.read_text())["format"] == 99
