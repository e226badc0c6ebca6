"""Tests the index of a files image, and the layer that holds a small change."""

import io
import json
import os
import tarfile
from pathlib import Path

import pytest

from common.fs.file_tree import CHUNK_SIZE
from common.projectfiles.archive import listing_to_tree
from common.projectfiles.listing import scan_path
from common.projectfiles.manifest import FilesManifest
from tests.harness.project_volume import read_files, write_files
from worker.volumes.project_index import (
    CHANGES_NAME,
    INDEX_NAME,
    list_image,
    select_changed_entries,
    stream_indexed_layer,
)
from worker.volumes.project_tree import scan_image


class Image:
    """Extracts the layers of a project with 100 files into one directory."""

    def __init__(self, directory: Path) -> None:
        self.project = directory / "project"
        self.root = directory / "image"
        write_files(self.project, {f"lib/{number}": f"{number:0100}" for number in range(100)})

    def scan(self):
        return listing_to_tree(str(self.project), scan_path(str(self.project)).listing, FilesManifest())

    def store_all(self) -> None:
        tree = self.scan()
        self._extract(stream_indexed_layer(tree.entries, tree.read, INDEX_NAME))

    def store_changes(self) -> list[str]:
        tree = self.scan()
        changed = select_changed_entries(self.root, tree.entries)
        self._extract(stream_indexed_layer(changed, tree.read, CHANGES_NAME))
        return [entry.name for entry in changed if entry.name.startswith("content")]

    def _extract(self, chunks) -> None:
        with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as archive:
            archive.extraction_filter = lambda member, path: member
            archive.extractall(self.root)


@pytest.fixture
def image(tmp_path: Path) -> Image:
    return Image(tmp_path)


def test_index_equals_a_scan_and_replaces_it(image: Image) -> None:
    boundary = {"binary": "x" * (CHUNK_SIZE - 1) + "\0", "text": "x" * CHUNK_SIZE + "\0"}
    write_files(image.project, {"empty": "", "é": "1", os.fsdecode(b"\xff"): "2", **boundary})
    (image.project / "link").symlink_to("é")
    image.store_all()
    scanned = scan_image(image.root)
    (image.root / "content/empty").unlink()
    assert list_image(image.root) == scanned


def test_second_layer_has_every_file_that_changed_since_the_first(image: Image) -> None:
    image.store_all()
    original = read_files(image.project)
    write_files(image.project, {"lib/1": "new"})
    assert image.store_changes() == ["content", "content/lib", "content/lib/1"]

    write_files(image.project, {**original, "added": "1"})
    (image.project / "lib/2").chmod(0o700)
    assert image.store_changes() == ["content", "content/added", "content/lib", "content/lib/1", "content/lib/2"]
    assert list_image(image.root) == scan_image(image.root) == scan_path(str(image.project)).listing


@pytest.mark.parametrize("files", [{"large": "x" * 5000}, {f"new/{number}": "" for number in range(20)}])
def test_large_change_needs_a_new_first_layer(image: Image, files: dict[str, str]) -> None:
    image.store_all()
    write_files(image.project, files)
    assert select_changed_entries(image.root, image.scan().entries) == []


def test_deletion_needs_a_new_first_layer(image: Image) -> None:
    image.store_all()
    (image.project / "lib/1").unlink()
    assert select_changed_entries(image.root, image.scan().entries) == []


@pytest.mark.parametrize(
    ("name", "mode"),
    [("content/../delivered.json", 0o644), ("/file", 0o644), ("content/€", 0o644), ("content/a", 0o4755)],
)
def test_invalid_index_is_ignored(image: Image, name: str, mode: int) -> None:
    image.store_all()
    (image.root / CHANGES_NAME).write_text(json.dumps({name: ["text", mode, 0, "", 0, 0]}))
    assert list_image(image.root) == scan_image(image.root)
