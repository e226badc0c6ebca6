"""Tests which files of a project path are listed."""

from pathlib import Path

from common.projectfiles.listing import scan_path


def test_finder_metadata_does_not_change_the_listing(tmp_path: Path) -> None:
    (tmp_path / "css").mkdir()
    before = scan_path(str(tmp_path), excluded=["uploads"]).listing
    for directory in (tmp_path, tmp_path / "css"):
        (directory / ".DS_Store").write_bytes(b"\0")
    assert scan_path(str(tmp_path), excluded=["uploads"]).listing == before
