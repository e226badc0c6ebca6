"""Tests listing and measuring the changes in an overlay's upper directory."""

import os
import stat
from pathlib import Path

import pytest

from worker.images.diff import ADDED, DELETED, MODIFIED, _walk, disk_usage, list_overlay_changes, measure_directories
from worker.images.overlay_format import OPAQUE_XATTR


def make_layer(root: Path, *entries: str) -> Path:
    """Create each "file", "link -> target", "name whiteout" and "directory opaque"."""
    root.mkdir()
    for entry in entries:
        name, _, kind = entry.partition(" ")
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if kind == "whiteout":
            os.mknod(path, stat.S_IFCHR, 0)
        elif kind == "opaque":
            path.mkdir()
            os.setxattr(path, OPAQUE_XATTR, b"y")
        elif kind:
            path.symlink_to(kind.removeprefix("-> "))
        else:
            path.write_text("12345")
    return root


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("middle", "kind"),
    [
        ([], MODIFIED),
        (["a/b/other"], MODIFIED),
        (["a opaque", "a/b/file"], MODIFIED),
        (["a opaque"], ADDED),
        (["a opaque", "a/b/other"], ADDED),
        (["a whiteout"], ADDED),
        (["a/b/file whiteout"], ADDED),
        (["a/b"], ADDED),
        (["a -> elsewhere", "elsewhere/b/file"], ADDED),
    ],
)
def test_file_is_modified_only_if_the_merged_layers_have_it(tmp_path: Path, middle: list[str], kind: int) -> None:
    upper = make_layer(tmp_path / "upper", "a/b/file", "gone whiteout")
    lowers = [make_layer(tmp_path / "middle", *middle), make_layer(tmp_path / "base", "a/b/file", "gone")]
    changes = {change.path: change.kind for change in list_overlay_changes(upper, lowers)}
    assert changes["/a/b/file"] == kind
    assert changes["/gone"] == DELETED


def test_hard_links_count_once_and_symlinks_are_not_followed(tmp_path: Path) -> None:
    layer = make_layer(tmp_path / "layer", "a/file", "b/file", "link -> a")
    os.link(layer / "a/file", layer / "hard")
    assert disk_usage(layer) == 2 * len("12345") + len("a")


def test_missing_directory_measures_zero(tmp_path: Path) -> None:
    directories = {"full": make_layer(tmp_path / "layer", "file"), "missing": tmp_path / "missing"}
    assert measure_directories(directories) == {"full": 5, "missing": 0}


def test_directory_replaced_with_a_symlink_during_the_scan_is_skipped(tmp_path: Path) -> None:
    outside = make_layer(tmp_path / "outside", "private")
    layer = make_layer(tmp_path / "layer", "a/file")
    steps = _walk(layer)
    next(steps)
    (layer / "a").rename(layer / "moved")
    (layer / "a").symlink_to(outside)
    assert list(steps) == []
